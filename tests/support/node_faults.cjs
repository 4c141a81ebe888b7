// Preloaded into the Node.js market maker: kills it at a chosen step, sets its clock back, loses
// responses, and logs its batches. The variable FAULTS has the settings, as JSON.
//
// A step is a write, sync or rename of a file, or the sending or return of a batch.

const fs = require("node:fs");

const { killAtStep, clockBackMs, statePath, logPath } = JSON.parse(process.env.FAULTS);
const original = { ...fs, fetch, now: Date.now };

let steps = 0;
function step(beforeDeath) {
  if (++steps !== killAtStep) return;
  beforeDeath?.();
  process.kill(process.pid, "SIGKILL");
}

Date.now = () => original.now() - clockBackMs;

fs.writeFileSync = (file, text) => {
  step(() => original.writeFileSync(file, text.slice(0, text.length / 2)));
  original.writeFileSync(file, text);
};
for (const name of ["fsyncSync", "renameSync"]) {
  fs[name] = (...args) => {
    step();
    original[name](...args);
  };
}

const log = fs.openSync(logPath, "a");
let batches = 0;
globalThis.fetch = async (url, options) => {
  if (options.method !== "POST") return original.fetch(url, options);
  const sent = JSON.parse(options.body).client_id;
  const saved = JSON.parse(fs.readFileSync(statePath, "utf8")).clientId;
  step();
  const response = await original.fetch(url, options);
  const { orders } = await response.clone().json();
  fs.writeSync(log, `${JSON.stringify({ sent, saved, ids: orders?.map(({ id }) => id) })}\n`);
  step();
  if (++batches % 3 === 1) throw new TypeError("the response was lost");
  return response;
};
