// Plays the recording of a scenario. page.py inlines this file into page.html.

// biome-ignore lint/suspicious/noRedundantUseStrict: this is a classic script, not a module
"use strict";
const story = JSON.parse(document.getElementById("story").textContent);
const { chapters, peers, times, markets } = story;
document.body.append(document.querySelector("template").content);

const $ = (selector) => document.querySelector(selector);
const make = (tag, text = "", className = "") => Object.assign(document.createElement(tag), { textContent: text, className });
const calm = matchMedia("(prefers-reduced-motion: reduce)");

/* The last place in a sorted list whose value is at most this one; -1 if there is none. */
function placeOf(sorted, value) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] <= value) low = middle + 1; else high = middle;
  }
  return low - 1;
}
const valueAt = ([frames, values], frame) => values[placeOf(frames, frame)];

/* ---- Time. A chapter lasts as long as its sentences take to read, however long it took. It begins
   slowly, because most happens after its first moment. */

const READING_MS = 1500, CHARACTER_MS = 36, LEAST_MS = 5500, LAST_MS = 2500, SLOW = 0.3;
let end = 0;
chapters.forEach((chapter, index) => {
  const text = chapter.says.length + chapter.more.length, next = chapters[index + 1]?.at ?? times.at(-1);
  chapter.begins = end;
  chapter.lasts = Math.max(LEAST_MS, READING_MS + CHARACTER_MS * text);
  chapter.long = Math.max(next - chapter.at, 1); // in the story
  end += chapter.lasts;
});
end += LAST_MS;
const beginnings = chapters.map((chapter) => chapter.begins), happenings = chapters.map((chapter) => chapter.at);
let now = 0, playing = !calm.matches, speed = 1, chosen = null;

const chapterAt = (time) => Math.max(0, placeOf(beginnings, time));
function storyTime(time) {
  const chapter = chapters[chapterAt(time)], part = Math.min(1, (time - chapter.begins) / chapter.lasts);
  return chapter.at + chapter.long * (SLOW * part + (1 - SLOW) * part * part);
}
/* The time at which the page shows this moment of the story. */
function pageTime(at) {
  const chapter = chapters[Math.max(0, placeOf(happenings, at))], way = Math.min(1, (at - chapter.at) / chapter.long);
  return chapter.begins + (chapter.lasts * (Math.sqrt(SLOW * SLOW + 4 * (1 - SLOW) * way) - SLOW)) / (2 * (1 - SLOW));
}

/* ---- Messages on their way, in the page's time: real ones are too fast to be seen. An order goes on
   from a peer when it has come there. */

const FLIGHT_MS = 420, LOST_MS = 700, RING_MS = 700, flights = [], placed = [];
for (const [at, author, ...hops] of story.ways) {
  const there = new Map([[author, pageTime(at)]]);
  placed.push({ begins: pageTime(at), author });
  for (let hop = 0; hop < hops.length; hop += 3) {
    const [from, to, late] = hops.slice(hop, hop + 3);
    const begins = Math.max(there.get(from) ?? 0, pageTime(at + late) - FLIGHT_MS);
    there.set(to, begins + FLIGHT_MS);
    flights.push({ begins, lasts: FLIGHT_MS, from, to, kind: "order" });
  }
}
for (const [at, from, to] of story.votes) flights.push({ begins: pageTime(at), lasts: FLIGHT_MS, from, to, kind: "vote" });
for (const [at, from, to] of story.lost) flights.push({ begins: pageTime(at), lasts: LOST_MS, from, to, kind: "lost" });
flights.sort((one, other) => one.begins - other.begins);
placed.sort((one, other) => one.begins - other.begins);
const takeoffs = flights.map(({ begins }) => begins), placings = placed.map(({ begins }) => begins);

/* ---- The traders */

const world = $("#world"), canvas = $("canvas"), pen = canvas.getContext("2d");
const nodes = peers.map((peer, index) => {
  const node = make("button", "", "peer");
  node.append(make("b"), " ", make("span", peer.name), " ", make("small"));
  node.onclick = () => { chosen = chosen === index ? null : index; draw(); };
  world.append(node);
  return node;
});
const STATES = { up: "", behind: "catching up", "cut off": "cut off", down: "no power", cheat: "cheats", warned: "has the proof" };
let size = 40, spots = [], shown = [], gap = null, links = [];

/* So many places on an ellipse, with equal ways between them, as [x, y] from -1 to 1. */
function ring(count, rx, ry) {
  const steps = 720, ways = [0];
  const point = (step) => [Math.sin((2 * Math.PI * step) / steps), -Math.cos((2 * Math.PI * step) / steps)];
  for (let step = 1; step <= steps; step++) {
    const [[x, y], [left, top]] = [point(step), point(step - 1)];
    ways.push(ways[step - 1] + Math.hypot(rx * (x - left), ry * (y - top)));
  }
  return [...Array(count).keys()].map((index) => point(placeOf(ways, ((index + 0.5) / count) * ways[steps])));
}

/* All stand in a ring; those who are cut off move aside. */
function arrange(states) {
  const width = world.clientWidth, height = world.clientHeight - $("#legend").offsetHeight, count = peers.length, apart = (2.6 * (width + height - 180)) / 2 / count;
  size = Math.max(16, Math.min(0.13 * Math.min(width, height), 0.62 * apart, 74));
  world.classList.toggle("many", apart < size + 28);
  const middle = [width / 2, height / 2 - 6], rx = width / 2 - Math.max(0.75 * size, 34), ry = height / 2 - 0.75 * size - 20;
  const places = ring(count, rx, ry), away = places.filter((_, index) => states[index] === "cut off");
  const [x, y] = away.reduce(([left, top], spot) => [left + spot[0], top + spot[1]], [0, 0]), long = Math.hypot(x, y) || 1;
  const aside = [x / long, y / long], room = away.length ? 0.2 : 0, along = (spot) => spot[0] * aside[0] + spot[1] * aside[1];
  const moved = places.map((spot, index) => (states[index] === "cut off" ? spot : spot.map((part, axis) => part * (1 - room) - room * aside[axis])));
  const onScreen = (spot) => [middle[0] + rx * spot[0], middle[1] + ry * spot[1]];
  spots = moved.map(onScreen);
  gap = null;
  if (away.length) {
    const stay = moved.filter((_, index) => states[index] && states[index] !== "cut off");
    const at = (Math.min(...away.map(along)) + Math.max(...stay.map(along))) / 2;
    gap = [1.3, -1.3].map((side) => onScreen([aside[0] * at - aside[1] * side, aside[1] * at + aside[0] * side]));
  }
  world.style.setProperty("--size", `${size}px`);
}

/* ---- What changes from frame to frame */

function draw() {
  const index = chapterAt(now), chapter = chapters[index], frame = Math.max(0, placeOf(times, storyTime(now)));
  if ($("#said h2").textContent !== chapter.says) { // a screen reader reads it once
    $("#said h2").textContent = chapter.says;
    $("#said p").textContent = chapter.more;
  }
  const states = peers.map((peer) => valueAt(peer.states, frame));
  const letters = peers.map((peer) => valueAt(peer.letters, frame));
  arrange(states);
  links = valueAt(story.links, frame) ?? [];
  const other = chosen ?? chapter.peer;
  nodes.forEach((node, peer) => {
    const state = states[peer], words = state === "warned" && states[chapter.peer] !== "cheat" ? "" : STATES[state] ?? "";
    node.hidden = state === undefined;
    node.className = `peer ${state === "cheat" ? state : ""} ${letters[peer] ? "" : "absent"} ${words && state !== "cut off" && state !== "warned" ? "marked" : ""} ${peer === 0 || peer === other ? "chosen" : ""}`;
    node.style.setProperty("--book", `var(--${letters[peer] || "line"})`);
    node.children[0].textContent = letters[peer] || "–";
    node.children[2].textContent = words;
    node.setAttribute("aria-label", `${letters[peer] ? `Book ${letters[peer]}` : "No book"}: ${peers[peer].name}${words && ", "}${words}`);
  });
  drawBooks([0, other], letters, frame);
  drawScore(frame);
}

const ladder = (place) => {
  const units = story.sides[place] ?? [], levels = [];
  let ticks = 0;
  for (let at = 0; at < units.length; at += 2) {
    ticks += units[at];
    levels.push([ticks, units[at + 1]]);
  }
  return levels;
};
const formats = new Map(); // making one takes longer than all the rest of a frame
function amount(units, unit) {
  const decimals = unit.split(".")[1]?.length ?? 0;
  if (!formats.has(decimals)) formats.set(decimals, new Intl.NumberFormat("en-US", { minimumFractionDigits: decimals, maximumFractionDigits: decimals }));
  return formats.get(decimals).format(units * unit);
}
const LEVELS = story.levels, MARKS = [["○", "open", "may still change"], ["✓", "final", "final"], ["✕", "gone", "taken back"]];
let market = 0;

function drawBooks(pair, letters, frame) {
  const books = pair.map((peer) => {
    const view = valueAt(peers[peer].views[market], frame), [bids, asks, trades] = (letters[peer] && story.views[view]) || [];
    return { asks: ladder(asks), bids: ladder(bids), trades: story.tapes[trades] ?? [] };
  });
  const equal = letters[pair[0]] === letters[pair[1]];
  const [one, other] = books.map(({ asks, bids }) => String([asks, bids]));
  const [sign, meaning] = !equal ? ["≠", "Different books"] : one === other ? ["=", "The same book"] : ["≈", "The same book, but for orders on their way"];
  $("#same").textContent = letters[pair[1]] ? sign : "";
  $("#same").title = meaning;
  $("#same").hidden = !letters[pair[1]];
  document.querySelectorAll(".book").forEach((section, place) => {
    const peer = pair[place], { asks, bids, trades } = books[place], twin = books[1 - place], unit = markets[market];
    const most = Math.max(...books.flatMap((book) => [...book.asks, ...book.bids]).map(([, lots]) => lots), 1);
    const row = (level, levels) => {
      const item = make("li");
      if (level) {
        item.append(make("span", amount(level[0], unit.tick)), make("span", amount(level[1], unit.lot)));
        item.style.setProperty("--share", `${(100 * level[1]) / most}%`);
        const known = levels.some(([ticks, lots]) => ticks === level[0] && lots === level[1]);
        if (!known && letters[pair[1 - place]]) item.className = equal ? "coming" : "differs"; // equal books differ by orders on their way
      }
      return item;
    };
    const list = (className, rows) => { const made = make("ol", "", className); made.append(...rows); return made; };
    const levels = [...Array(LEVELS).keys()], title = make("h2");
    title.append(make("b", letters[peer] || "–"), `${peers[peer].name}’s book`);
    section.style.setProperty("--book", `var(--${letters[peer] || "line"})`);
    if (!letters[peer]) {
      section.replaceChildren(title, make("p", "No power: nothing to see here until it is back."));
      return;
    }
    section.replaceChildren(
      title,
      make("h3", `Offers to sell ${unit.symbol}`), list("levels", levels.map((level) => row(asks[LEVELS - 1 - level], twin.asks))),
      make("h3", "Offers to buy"), list("levels", levels.map((level) => row(bids[level], twin.bids))),
      make("h3", "Latest trades, seller → buyer"), list("trades", levels.map((level) => trade(trades[level], unit))),
    );
  });
}

function trade(code, unit) {
  const item = make("li");
  if (code === undefined) return item;
  const [ticks, , buyer, seller] = story.trades[Math.floor(code / 3)], [mark, className, title] = MARKS[code % 3];
  item.className = className;
  item.title = title;
  item.append(make("span", mark, "mark"), make("span", `${peers[seller].name} → ${peers[buyer].name}`), make("span", amount(ticks, unit.tick)));
  return item;
}

function drawScore(frame) {
  const counts = peers.map((peer) => valueAt(peer.counts, frame) ?? [0, 0]), [early, late] = valueAt(story.taken_back, frame);
  const final = Math.max(...counts.map(([, final]) => final)), values = [Math.max(0, counts[0][0] - final), final, early];
  document.querySelectorAll("#score dt + dd").forEach((cell, index) => { cell.textContent = amount(values[index], "1"); });
  $("#score").classList.toggle("broken", late > 0);
}

/* ---- What moves */

let colours = {};
function readColours() {
  const style = getComputedStyle(document.documentElement);
  colours = Object.fromEntries([..."ABCDEF", "text", "quiet", "line", "lost"].map((name) => [name, style.getPropertyValue(`--${name}`)]));
}

function line(from, to) {
  pen.beginPath();
  pen.moveTo(...from);
  pen.lineTo(...to);
  pen.stroke();
}

/* Returns whether something is still on its way to its place. */
function drawWorld() {
  const { clientWidth: width, clientHeight: height } = canvas, scale = devicePixelRatio;
  if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(height * scale)) {
    canvas.width = Math.round(width * scale);
    canvas.height = Math.round(height * scale);
  }
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  pen.clearRect(0, 0, width, height);
  let moves = false;
  shown = spots.map(([x, y], index) => {
    const [left, top] = (!calm.matches && shown[index]) || [x, y], far = Math.hypot(x - left, y - top) > 0.5;
    const spot = far ? [left + 0.12 * (x - left), top + 0.12 * (y - top)] : [x, y];
    moves ||= far;
    nodes[index].style.transform = `translate(${spot[0]}px, ${spot[1]}px)`;
    return spot;
  });
  pen.lineWidth = 1;
  pen.strokeStyle = colours.quiet;
  pen.globalAlpha = peers.length > 14 ? 0.12 : 0.25;
  for (let link = 0; link < links.length; link += 2) line(shown[links[link]], shown[links[link + 1]]);
  if (gap) {
    pen.globalAlpha = 0.9;
    pen.lineWidth = 2;
    pen.strokeStyle = colours.lost;
    pen.setLineDash([3, 9]);
    line(...gap);
    pen.setLineDash([]);
  }
  if (!calm.matches) drawFlights();
  pen.globalAlpha = 1;
  return moves;
}

function drawFlights() {
  const frame = Math.max(0, placeOf(times, storyTime(now))), dot = Math.max(3, size * 0.085);
  const letters = peers.map((peer) => valueAt(peer.letters, frame));
  pen.lineWidth = 2;
  for (let index = placeOf(placings, now); index >= 0 && placings[index] > now - RING_MS; index--) {
    const part = (now - placings[index]) / RING_MS, { author } = placed[index];
    pen.globalAlpha = 1 - part;
    pen.strokeStyle = colours[letters[author]] ?? colours.text;
    pen.beginPath();
    pen.arc(...shown[author], size * (0.5 + 0.22 * part), 0, 7);
    pen.stroke();
  }
  for (let index = placeOf(takeoffs, now); index >= 0 && takeoffs[index] > now - LOST_MS; index--) {
    const { begins, lasts, from, to, kind } = flights[index], part = (now - begins) / lasts;
    if (part >= 1) continue;
    const way = kind === "lost" ? Math.min(0.75 * part, 0.5) : part;
    const [x, y] = shown[from].map((start, axis) => start + way * (shown[to][axis] - start));
    pen.globalAlpha = kind === "lost" ? Math.min(1, 3 * (1 - part)) : 1;
    if (kind === "lost") {
      pen.strokeStyle = colours.lost;
      line([x - dot, y - dot], [x + dot, y + dot]);
      line([x - dot, y + dot], [x + dot, y - dot]);
      continue;
    }
    pen.fillStyle = kind === "vote" ? colours.quiet : colours[letters[from]] ?? colours.text;
    pen.beginPath();
    if (kind === "order") pen.arc(x, y, dot, 0, 7);
    else for (const [left, top] of [[-1, 0], [0, -1], [1, 0], [0, 1]]) pen.lineTo(x + 0.8 * dot * left, y + 0.8 * dot * top);
    pen.fill();
  }
}

/* ---- The player */

const slider = $("#time input"), button = $("#play");
slider.max = end;
chapters.forEach((chapter, index) => {
  const item = make("li"), jump = make("button", chapter.label);
  item.style.setProperty("--long", chapter.lasts + (index === chapters.length - 1 ? LAST_MS : 0));
  jump.title = chapter.says;
  jump.onclick = () => goTo(index);
  item.append(jump);
  $("#chapters").append(item);
});

function go(time) {
  now = Math.min(end, Math.max(0, time));
  refresh();
}

/* To a chapter's beginning, or if nothing plays, to a moment that shows what it is about. */
function goTo(index) {
  const chapter = chapters[Math.max(0, index)];
  go(chapter ? chapter.begins + (playing ? 0 : 0.6 * chapter.lasts) : end);
}

/* Draw what belongs to another moment than before. */
let drawn = "";
function refresh() {
  const index = chapterAt(now), frame = placeOf(times, storyTime(now));
  if (`${index} ${frame}` !== drawn) draw();
  drawn = `${index} ${frame}`;
  slider.value = now;
  slider.setAttribute("aria-valuetext", `${chapters[index].label}, ${(storyTime(now) / 1000).toFixed(1)} seconds`);
  [...$("#chapters").children].forEach((item, at) => {
    const { begins } = chapters[at], till = chapters[at + 1]?.begins ?? end;
    item.style.setProperty("--done", `${100 * Math.min(1, Math.max(0, (now - begins) / (till - begins)))}%`);
    if (at === index) item.firstChild.setAttribute("aria-current", "step"); else item.firstChild.removeAttribute("aria-current");
  });
  button.textContent = playing ? "Pause" : now >= end ? "Again" : "Play";
  wake();
}

let last = null;
function tick(at) {
  if (playing && last !== null) {
    now = Math.min(end, now + speed * Math.min(100, at - last));
    if (now >= end) playing = false;
    refresh();
  }
  const moves = drawWorld();
  last = at;
  awake = playing || moves;
  if (awake) requestAnimationFrame(tick); else last = null;
}
let awake = false;
function wake() {
  if (!awake) requestAnimationFrame(tick);
  awake = true;
}

function toggle() {
  if (now >= end) now = 0;
  playing = !playing;
  refresh();
}
button.onclick = toggle;
slider.oninput = () => go(Number(slider.value));
$("#player select").onchange = (event) => { speed = Number(event.target.value); };
addEventListener("click", ({ detail, target }) => { if (detail) target.closest("button")?.blur(); }); // so that Space plays after a click
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("select")) return;
  const index = chapterAt(now), isButton = event.target.matches("button");
  if (event.key === " " && !isButton) toggle();
  else if (event.key === "ArrowRight") goTo(index + 1);
  else if (event.key === "ArrowLeft") goTo(playing && now - chapters[index].begins > 1000 ? index : index - 1);
  else return;
  event.preventDefault();
});
const choice = $("#market select");
choice.append(...markets.map(({ symbol }, value) => Object.assign(make("option", symbol), { value })));
$("#market").hidden = markets.length === 1;
choice.onchange = () => { market = Number(choice.value); draw(); };
const redraw = () => { readColours(); draw(); wake(); };
addEventListener("resize", redraw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redraw);
const made = make("span", "A recording of a real run. Make your own: ");
made.append(make("code", story.command));
$("footer").append(made, make("span", "Space: play or pause. Arrows: chapters. Click on a trader to see its book."));
readColours();
refresh();
