// Plays the recording of a scenario. page.py inlines this file into page.html.

// biome-ignore lint/suspicious/noRedundantUseStrict: this is a classic script, not a module
"use strict";
const recording = JSON.parse(document.getElementById("recording").textContent);
const { chapters, peers, times, markets, roots } = recording; // only a run without witnesses has roots
document.body.append(document.querySelector("template").content);
for (const element of document.querySelectorAll(roots ? ".finality" : ".roots")) element.hidden = true;

const $ = (selector) => document.querySelector(selector);
const make = (tag, text = "", className = "") => Object.assign(document.createElement(tag), { textContent: text, className });
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

/* Return the last index in a sorted list whose value is at most `value`; -1 if there is none. */
function indexAtOrBefore(sorted, value) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] <= value) low = middle + 1; else high = middle;
  }
  return low - 1;
}
const valueAt = ([frames, values], frame) => values[indexAtOrBefore(frames, frame)];

/* ---- Time. A chapter plays for as long as its caption takes to read, whatever its simulated duration.
   It starts slowly, because most events happen right after its start. */

const READING_MS = 1500, CHARACTER_MS = 36, MIN_CHAPTER_MS = 5500, LAST_MS = 2500, SLOW = 0.3;
let end = 0;
chapters.forEach((chapter, index) => {
  const text = chapter.title.length + chapter.text.length, next = chapters[index + 1]?.at ?? times.at(-1);
  chapter.begins = end;
  chapter.lasts = Math.max(MIN_CHAPTER_MS, READING_MS + CHARACTER_MS * text);
  chapter.span = Math.max(next - chapter.at, 1); // in simulated time
  end += chapter.lasts;
});
end += LAST_MS;
const startTimes = chapters.map((chapter) => chapter.begins), eventTimes = chapters.map((chapter) => chapter.at);
let now = 0, playing = !reducedMotion.matches, speed = 1, chosen = null;

const chapterAt = (time) => Math.max(0, indexAtOrBefore(startTimes, time));
function simulatedTime(time) {
  const chapter = chapters[chapterAt(time)], part = Math.min(1, (time - chapter.begins) / chapter.lasts);
  return chapter.at + chapter.span * (SLOW * part + (1 - SLOW) * part * part);
}
/* Return the playback time at which the page shows a simulated time. */
function pageTime(at) {
  const chapter = chapters[Math.max(0, indexAtOrBefore(eventTimes, at))], fraction = Math.min(1, (at - chapter.at) / chapter.span);
  return chapter.begins + (chapter.lasts * (Math.sqrt(SLOW * SLOW + 4 * (1 - SLOW) * fraction) - SLOW)) / (2 * (1 - SLOW));
}

/* ---- Messages in flight, in playback time, since real latencies are too short to see. A peer
   forwards an order only after its animation has arrived. */

const FLIGHT_MS = 420, LOST_MS = 700, RING_MS = 700, flights = [], placed = [];
for (const [at, author, ...hops] of recording.paths) {
  const arrivalTimes = new Map([[author, pageTime(at)]]);
  placed.push({ begins: pageTime(at), author });
  for (let hop = 0; hop < hops.length; hop += 3) {
    const [from, to, late] = hops.slice(hop, hop + 3);
    const begins = Math.max(arrivalTimes.get(from) ?? 0, pageTime(at + late) - FLIGHT_MS);
    arrivalTimes.set(to, begins + FLIGHT_MS);
    flights.push({ begins, lasts: FLIGHT_MS, from, to, kind: "order" });
  }
}
for (const [at, from, to] of recording.votes) flights.push({ begins: pageTime(at), lasts: FLIGHT_MS, from, to, kind: "vote" });
for (const [at, from, to] of recording.lost) flights.push({ begins: pageTime(at), lasts: LOST_MS, from, to, kind: "lost" });
flights.sort((first, second) => first.begins - second.begins);
placed.sort((first, second) => first.begins - second.begins);
const departureTimes = flights.map(({ begins }) => begins), placementTimes = placed.map(({ begins }) => begins);

/* ---- The traders */

const networkView = $("#network"), canvas = $("canvas"), context = canvas.getContext("2d");
const nodes = peers.map((peer, index) => {
  const node = make("button", "", "peer");
  node.append(make("b"), " ", make("span", peer.name), " ", make("small"), " ", make("code")); // the root is last, since a narrow page hides it
  node.onclick = () => { chosen = chosen === index ? null : index; draw(); };
  networkView.append(node);
  return node;
});
const STATES = { up: "", behind: "catching up", "cut off": "cut off", down: "down", forked: "forked", "has proof": "has fork proof" };
let size = 40, spots = [], shown = [], gap = null, links = [];

/* Return `count` points at equal arc lengths on an ellipse, as [x, y] from -1 to 1. */
function ring(count, rx, ry) {
  const steps = 720, arcLengths = [0];
  const point = (step) => [Math.sin((2 * Math.PI * step) / steps), -Math.cos((2 * Math.PI * step) / steps)];
  for (let step = 1; step <= steps; step++) {
    const [[x, y], [left, top]] = [point(step), point(step - 1)];
    arcLengths.push(arcLengths[step - 1] + Math.hypot(rx * (x - left), ry * (y - top)));
  }
  return [...Array(count).keys()].map((index) => point(indexAtOrBefore(arcLengths, ((index + 0.5) / count) * arcLengths[steps])));
}

/* Arrange the peers in a ring, with a gap between the sides of a partition. */
function arrange(states) {
  const width = networkView.clientWidth, height = networkView.clientHeight - $("#legend").offsetHeight, count = peers.length, apart = (2.6 * (width + height - 180)) / 2 / count;
  size = Math.max(16, Math.min(0.13 * Math.min(width, height), 0.62 * apart, 74));
  networkView.classList.toggle("many", apart < size + 28);
  const middle = [width / 2, height / 2 - (roots ? 16 : 6)], rx = width / 2 - Math.max(0.75 * size, 34), ry = height / 2 - 0.75 * size - (roots ? 30 : 20);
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
  networkView.style.setProperty("--size", `${size}px`);
}

/* ---- Drawing a recorded frame */

function draw() {
  const index = chapterAt(now), chapter = chapters[index], frame = Math.max(0, indexAtOrBefore(times, simulatedTime(now)));
  if ($("#caption h2").textContent !== chapter.title) { // so that a screen reader announces it once
    $("#caption h2").textContent = chapter.title;
    $("#caption p").textContent = chapter.text;
  }
  const states = peers.map((peer) => valueAt(peer.states, frame));
  const letters = peers.map((peer) => valueAt(peer.letters, frame));
  arrange(states);
  links = valueAt(recording.links, frame) ?? [];
  const other = chosen ?? chapter.peer;
  const comparesRoots = roots && !valueAt(recording.trading, frame); // orders in flight make all roots differ
  nodes.forEach((node, peer) => {
    const state = states[peer], words = state === "has proof" && states[chapter.peer] !== "forked" ? "" : STATES[state] ?? "";
    node.hidden = state === undefined;
    node.className = `peer ${state === "forked" ? state : ""} ${letters[peer] ? "" : "absent"} ${words && state !== "cut off" && state !== "has proof" ? "marked" : ""} ${peer === 0 || peer === other ? "chosen" : ""}`;
    node.style.setProperty("--book", `var(--${letters[peer] || "line"})`);
    node.children[0].textContent = letters[peer] || "–";
    node.children[3].textContent = comparesRoots && letters[peer] ? valueAt(roots[peer], frame) : "";
    node.children[2].textContent = words;
    node.setAttribute("aria-label", `${letters[peer] ? `Book ${letters[peer]}` : "No book"}: ${[peers[peer].name, words, node.children[3].textContent].filter(Boolean).join(", ")}`);
  });
  drawBooks([0, other], letters, frame);
  drawScore([0, other], frame);
}

const ladder = (place) => {
  const units = recording.sides[place] ?? [], levels = [];
  let ticks = 0;
  for (let at = 0; at < units.length; at += 2) {
    ticks += units[at];
    levels.push([ticks, units[at + 1]]);
  }
  return levels;
};
const formats = new Map(); // cached: creating one takes longer than drawing a frame
function amount(units, unit) {
  const decimals = unit.split(".")[1]?.length ?? 0;
  if (!formats.has(decimals)) formats.set(decimals, new Intl.NumberFormat("en-US", { minimumFractionDigits: decimals, maximumFractionDigits: decimals }));
  return formats.get(decimals).format(units * unit);
}
const LEVELS = recording.levels, MARKS = [["○", "open", "tentative"], ["✓", "final", "final"], ["✕", "gone", "rolled back"]];
let market = 0;

function drawBooks(pair, letters, frame) {
  const books = pair.map((peer) => {
    const view = valueAt(peers[peer].views[market], frame), [bids, asks, trades] = (letters[peer] && recording.views[view]) || [];
    return { asks: ladder(asks), bids: ladder(bids), trades: recording.tapes[trades] ?? [] };
  });
  const equal = letters[pair[0]] === letters[pair[1]];
  const [one, other] = books.map(({ asks, bids }) => String([asks, bids]));
  const [sign, meaning] = !equal ? ["≠", "Different books"] : one === other ? ["=", "The same book"] : ["≈", "The same book, except for orders in flight"];
  $("#same").textContent = letters[pair[1]] ? sign : "";
  $("#same").title = meaning;
  $("#same").hidden = !letters[pair[1]];
  document.querySelectorAll(".book").forEach((section, place) => {
    const peer = pair[place], { asks, bids, trades } = books[place], otherBook = books[1 - place], unit = markets[market];
    const most = Math.max(...books.flatMap((book) => [...book.asks, ...book.bids]).map(([, lots]) => lots), 1);
    const row = (level, levels) => {
      const item = make("li");
      if (level) {
        item.append(make("span", amount(level[0], unit.tick)), make("span", amount(level[1], unit.lot)));
        item.style.setProperty("--share", `${(100 * level[1]) / most}%`);
        const known = levels.some(([ticks, lots]) => ticks === level[0] && lots === level[1]);
        if (!known && letters[pair[1 - place]]) item.className = equal ? "coming" : "differs"; // equal books differ by orders in flight
      }
      return item;
    };
    const list = (className, rows) => { const element = make("ol", "", className); element.append(...rows); return element; };
    const levels = [...Array(LEVELS).keys()], title = make("h2");
    title.append(make("b", letters[peer] || "–"), `${peers[peer].name}’s book`);
    section.style.setProperty("--book", `var(--${letters[peer] || "line"})`);
    if (!letters[peer]) {
      section.replaceChildren(title, make("p", "This peer is down. Its book returns after the restart."));
      return;
    }
    section.replaceChildren(
      title,
      make("h3", `Offers to sell ${unit.symbol}`), list("levels", levels.map((level) => row(asks[LEVELS - 1 - level], otherBook.asks))),
      make("h3", "Offers to buy"), list("levels", levels.map((level) => row(bids[level], otherBook.bids))),
      make("h3", "Latest trades, seller → buyer"), list("trades", levels.map((level) => trade(trades[level], unit))),
    );
    if (roots) title.after(rootLine(valueAt(roots[peer], frame)));
  });
}

function rootLine(root) {
  const paragraph = make("p", "Merkle root ", "root");
  paragraph.append(make("code", root));
  return paragraph;
}

function trade(code, unit) {
  const item = make("li");
  if (code === undefined) return item;
  const [ticks, , buyer, seller] = recording.trades[Math.floor(code / 3)], [mark, className, title] = MARKS[code % 3];
  item.className = className;
  item.title = title;
  item.append(make("span", mark, "mark"), make("span", `${peers[seller].name} → ${peers[buyer].name}`), make("span", amount(ticks, unit.tick)));
  return item;
}

function drawScore(pair, frame) {
  const counts = peers.map((peer) => valueAt(peer.counts, frame) ?? [0, 0]), [early, late] = valueAt(recording.rollbacks, frame);
  // Tentative trades differ between peers, so they are counted in the books on display.
  const tentative = Math.max(...pair.map((peer) => counts[peer]).map(([all, final]) => all - final));
  const values = [tentative, Math.max(...counts.map(([, final]) => final)), early];
  document.querySelectorAll("#score dt + dd").forEach((cell, index) => { cell.textContent = amount(values[index], "1"); });
  $("#score").classList.toggle("broken", late > 0);
}

/* ---- Animation */

let colours = {};
function readColours() {
  const style = getComputedStyle(document.documentElement);
  colours = Object.fromEntries([..."ABCDEF", "text", "quiet", "line", "lost"].map((name) => [name, style.getPropertyValue(`--${name}`)]));
}

function line(from, to) {
  context.beginPath();
  context.moveTo(...from);
  context.lineTo(...to);
  context.stroke();
}

/* Draw the links and messages. Return whether a peer is still moving to its position. */
function drawNetwork() {
  const { clientWidth: width, clientHeight: height } = canvas, scale = devicePixelRatio;
  if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(height * scale)) {
    canvas.width = Math.round(width * scale);
    canvas.height = Math.round(height * scale);
  }
  context.setTransform(scale, 0, 0, scale, 0, 0);
  context.clearRect(0, 0, width, height);
  let moves = false;
  shown = spots.map(([x, y], index) => {
    const [left, top] = (!reducedMotion.matches && shown[index]) || [x, y], far = Math.hypot(x - left, y - top) > 0.5;
    const spot = far ? [left + 0.12 * (x - left), top + 0.12 * (y - top)] : [x, y];
    moves ||= far;
    nodes[index].style.transform = `translate(${spot[0]}px, ${spot[1]}px)`;
    return spot;
  });
  context.lineWidth = 1;
  context.strokeStyle = colours.quiet;
  context.globalAlpha = peers.length > 14 ? 0.12 : 0.25;
  for (let link = 0; link < links.length; link += 2) line(shown[links[link]], shown[links[link + 1]]);
  if (gap) {
    context.globalAlpha = 0.9;
    context.lineWidth = 2;
    context.strokeStyle = colours.lost;
    context.setLineDash([3, 9]);
    line(...gap);
    context.setLineDash([]);
  }
  if (!reducedMotion.matches) drawFlights();
  context.globalAlpha = 1;
  return moves;
}

function drawFlights() {
  const frame = Math.max(0, indexAtOrBefore(times, simulatedTime(now))), dot = Math.max(3, size * 0.085);
  const letters = peers.map((peer) => valueAt(peer.letters, frame));
  context.lineWidth = 2;
  for (let index = indexAtOrBefore(placementTimes, now); index >= 0 && placementTimes[index] > now - RING_MS; index--) {
    const part = (now - placementTimes[index]) / RING_MS, { author } = placed[index];
    context.globalAlpha = 1 - part;
    context.strokeStyle = colours[letters[author]] ?? colours.text;
    context.beginPath();
    context.arc(...shown[author], size * (0.5 + 0.22 * part), 0, 7);
    context.stroke();
  }
  for (let index = indexAtOrBefore(departureTimes, now); index >= 0 && departureTimes[index] > now - LOST_MS; index--) {
    const { begins, lasts, from, to, kind } = flights[index], part = (now - begins) / lasts;
    if (part >= 1) continue;
    const fraction = kind === "lost" ? Math.min(0.75 * part, 0.5) : part;
    const [x, y] = shown[from].map((start, axis) => start + fraction * (shown[to][axis] - start));
    context.globalAlpha = kind === "lost" ? Math.min(1, 3 * (1 - part)) : 1;
    if (kind === "lost") {
      context.strokeStyle = colours.lost;
      line([x - dot, y - dot], [x + dot, y + dot]);
      line([x - dot, y + dot], [x + dot, y - dot]);
      continue;
    }
    context.fillStyle = kind === "vote" ? colours.quiet : colours[letters[from]] ?? colours.text;
    context.beginPath();
    if (kind === "order") context.arc(x, y, dot, 0, 7);
    else for (const [left, top] of [[-1, 0], [0, -1], [1, 0], [0, 1]]) context.lineTo(x + 0.8 * dot * left, y + 0.8 * dot * top);
    context.fill();
  }
}

/* ---- The player */

const slider = $("#time input"), button = $("#play");
slider.max = end;
chapters.forEach((chapter, index) => {
  const item = make("li"), jump = make("button", chapter.label);
  item.style.setProperty("--long", chapter.lasts + (index === chapters.length - 1 ? LAST_MS : 0));
  jump.title = chapter.title;
  jump.onclick = () => seekChapter(index);
  item.append(jump);
  $("#chapters").append(item);
});

function seek(time) {
  now = Math.min(end, Math.max(0, time));
  refresh();
}

/* Seek to the start of a chapter or, while paused, to a representative moment in it. */
function seekChapter(index) {
  const chapter = chapters[Math.max(0, index)];
  seek(chapter ? chapter.begins + (playing ? 0 : 0.6 * chapter.lasts) : end);
}

/* Update the player, and redraw if the chapter or the frame has changed. */
let drawn = "";
function refresh() {
  const index = chapterAt(now), frame = indexAtOrBefore(times, simulatedTime(now));
  if (`${index} ${frame}` !== drawn) draw();
  drawn = `${index} ${frame}`;
  slider.value = now;
  slider.setAttribute("aria-valuetext", `${chapters[index].label}, ${(simulatedTime(now) / 1000).toFixed(1)} seconds`);
  [...$("#chapters").children].forEach((item, at) => {
    const { begins } = chapters[at], till = chapters[at + 1]?.begins ?? end;
    item.style.setProperty("--done", `${100 * Math.min(1, Math.max(0, (now - begins) / (till - begins)))}%`);
    if (at === index) item.firstChild.setAttribute("aria-current", "step"); else item.firstChild.removeAttribute("aria-current");
  });
  button.textContent = playing ? "Pause" : now >= end ? "Replay" : "Play";
  wake();
}

let last = null;
function tick(at) {
  if (playing && last !== null) {
    now = Math.min(end, now + speed * Math.min(100, at - last));
    if (now >= end) playing = false;
    refresh();
  }
  const moves = drawNetwork();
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
slider.oninput = () => seek(Number(slider.value));
$("#player select").onchange = (event) => { speed = Number(event.target.value); };
addEventListener("click", ({ detail, target }) => { if (detail) target.closest("button")?.blur(); }); // so that Space plays after a click
addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("select")) return;
  const index = chapterAt(now), isButton = event.target.matches("button");
  if (event.key === " " && !isButton) toggle();
  else if (event.key === "ArrowRight") seekChapter(index + 1);
  else if (event.key === "ArrowLeft") seekChapter(playing && now - chapters[index].begins > 1000 ? index : index - 1);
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
const credit = make("span", "A recording of a real run. Make your own: ");
credit.append(make("code", recording.command));
$("footer").append(credit, make("span", "Space: play or pause. Arrows: chapters. Click on a trader to see its book."));
readColours();
refresh();
