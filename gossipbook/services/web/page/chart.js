// The candlestick chart, on a canvas. Rising candles are hollow, falling ones filled.

import { digitsOf, grouped } from "./decimals.js";
import { $, clock, make, write } from "./elements.js";

export const LENGTHS = {
  "1s": 1,
  "5s": 5,
  "15s": 15,
  "1m": 60,
  "5m": 300,
  "15m": 900,
  "1h": 3600,
  "4h": 14_400,
  "1d": 86_400,
};
const TIME_STEPS = [
  1, 5, 15, 30, 60, 300, 900, 1800, 3600, 10_800, 21_600, 43_200, 86_400, 604_800, 2_592_000,
];
const DAY_S = 86_400;
const TIMES_PX = 18; // the height of the time axis
const canvas = $("#chart canvas");
let pointerX = null;

// `choose` is called with the selected candle interval, and `redraw` when the pointer moves.
export function setUpChart(length, choose, redraw) {
  $("#lengths").append(
    ...Object.keys(LENGTHS).map((value) => {
      const input = make("input", {
        type: "radio",
        name: "length",
        value,
        checked: value === length,
      });
      input.onchange = () => choose(value);
      return make("label", {}, input, make("span", {}, value));
    }),
  );
  const movePointer = (x) => {
    pointerX = x;
    redraw();
  };
  canvas.onpointermove = ({ offsetX }) => movePointer(offsetX);
  canvas.onpointerleave = () => movePointer(null);
}

export function drawChart({ view, market }) {
  const candles = view?.sortedCandles() ?? [];
  $("#chart .empty").hidden = !view || candles.length > 0;
  const context = clear();
  if (!candles.length) {
    write($("#candle"), "");
    canvas.ariaLabel = "No candles yet";
    return;
  }
  const colours = readColours();
  const plot = layOut(context, candles, Number(market.tick_size), digitsOf(market.tick_size));
  drawPrices(context, plot, colours);
  drawTimes(context, plot, colours, LENGTHS[view.length]);
  for (const [index, candle] of plot.shown.entries())
    drawCandle(context, plot, colours, index, candle);
  drawLast(context, plot, colours);
  const under = pointerX === null ? undefined : plot.shown[plot.indexAt(pointerX)];
  if (under) {
    context.globalAlpha = 0.5;
    drawLine(context, colours.quiet, plot.x(plot.indexAt(pointerX)), 0, 1, plot.bottom);
    context.globalAlpha = 1;
  }
  write($("#candle"), under ? describe(under, plot, view.length, ["O", "H", "L", "C", "V"]) : "");
  const names = ["open", "high", "low", "close", "volume"];
  const newest = describe(candles.at(-1), plot, view.length, names);
  const label = `Candles of ${view.length}. The newest: ${newest}`;
  if (canvas.ariaLabel !== label) canvas.ariaLabel = label;
}

function clear() {
  const { clientWidth: width, clientHeight: height } = canvas;
  const size = {
    width: Math.round(width * devicePixelRatio),
    height: Math.round(height * devicePixelRatio),
  };
  if (canvas.width !== size.width || canvas.height !== size.height) Object.assign(canvas, size);
  const context = canvas.getContext("2d");
  context.setTransform(devicePixelRatio, 0, 0, devicePixelRatio, 0, 0);
  context.clearRect(0, 0, width, height);
  context.font = `12px ${getComputedStyle(document.body).fontFamily}`;
  context.textBaseline = "middle";
  return context;
}

function readColours() {
  const style = getComputedStyle(document.documentElement);
  const names = ["buy", "sell", "quiet", "line", "panel"];
  return Object.fromEntries(names.map((name) => [name, style.getPropertyValue(`--${name}`)]));
}

// Return the sizes and scales for the newest candles that fit, aligned to the right edge.
function layOut(context, candles, tick, digits) {
  const text = (price) => grouped(price.toFixed(digits));
  const { clientWidth: width, clientHeight: height } = canvas;
  const axis = context.measureText(text(Math.max(...candles.map(([, , high]) => high)))).width + 16;
  const right = Math.floor(width - axis);
  const step = Math.min(15, Math.max(7, Math.floor(right / candles.length)));
  const shown = candles.slice(-Math.floor(right / step));
  const bottom = height - TIMES_PX;
  const volumes = Math.round(bottom * 0.14);
  const middle =
    (Math.max(...shown.map((candle) => candle[2])) +
      Math.min(...shown.map((candle) => candle[3]))) /
    2;
  // At a huge price a float is coarser than a tick, and could not count the grid lines.
  const margin = Math.max(2 * tick, Math.abs(middle) * 1e-12);
  const highest = Math.max(...shown.map((candle) => candle[2]), middle + margin);
  const lowest = Math.min(...shown.map((candle) => candle[3]), middle - margin);
  const [top, floor] = [12, bottom - volumes - 12];
  return {
    shown,
    step,
    text,
    tick,
    right,
    bottom,
    volumes,
    highest,
    lowest,
    top,
    floor,
    maxVolume: Math.max(...shown.map((candle) => candle[5])),
    x: (index) => right - Math.round((shown.length - index - 0.5) * step),
    y: (price) => Math.round(floor - ((floor - top) * (price - lowest)) / (highest - lowest)),
    indexAt: (x) => Math.floor(shown.length - (right - x) / step),
  };
}

function drawLine(context, colour, x, y, width, height) {
  context.fillStyle = colour;
  context.fillRect(x, y, width, height);
}

function drawPrices(
  context,
  { shown, highest, lowest, floor, top, tick, right, y, text },
  colours,
) {
  const last = y(shown.at(-1)[4]); // its label would hide nearby ones
  const rough = (highest - lowest) / Math.max(1, (floor - top) / 52);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = Math.max(
    tick,
    power * [1, 2, 5, 10].find((factor) => factor * power >= rough * 0.999),
  );
  for (let count = Math.ceil(lowest / step); count * step <= highest; count++) {
    drawLine(context, colours.line, 0, y(count * step), right, 1);
    if (Math.abs(y(count * step) - last) < 18) continue;
    context.fillStyle = colours.quiet;
    context.fillText(text(count * step), right + 8, y(count * step));
  }
}

// Label the first candle of each full minute, hour or day, as far as the labels fit.
function drawTimes(context, { shown, step, right, bottom, x }, colours, length) {
  const span = TIME_STEPS.find((seconds) => (seconds / length) * step >= 84) ?? TIME_STEPS.at(-1);
  const shift = length >= DAY_S ? 0 : new Date(shown.at(-1)[0]).getTimezoneOffset() * 60;
  const part = ([ms]) => Math.floor((ms / 1000 - shift) / span);
  let free = 0;
  context.fillStyle = colours.quiet;
  for (const [index, candle] of shown.entries()) {
    if (part(candle) === (index ? part(shown[index - 1]) : part([candle[0] - 1000 * length])))
      continue;
    const label = timeOf(candle[0], length, span);
    const width = context.measureText(label).width;
    const left = x(index) - width / 2;
    if (left < free || left + width > right) continue;
    context.fillText(label, left, bottom + TIMES_PX / 2 + 2);
    free = left + width + 20;
  }
}

function timeOf(ms, length, span) {
  if (span < DAY_S) return clock(ms, span < 60 ? 8 : 5);
  const zone = length >= DAY_S ? "UTC" : undefined;
  return new Date(ms).toLocaleDateString("en-GB", {
    day: "numeric",
    month: "short",
    timeZone: zone,
  });
}

function drawCandle(context, plot, colours, index, [, open, high, low, close, volume]) {
  const { step, x, y, bottom, volumes, maxVolume } = plot;
  const isRising = close >= open;
  const colour = isRising ? colours.buy : colours.sell;
  const half = Math.floor((step - 2) / 2);
  const [left, width] = [x(index) - half, 2 * half + 1];
  const [upper, lower] = [y(Math.max(open, close)), y(Math.min(open, close))];
  drawLine(context, colour, x(index), y(high), 1, y(low) - y(high) + 1);
  drawLine(context, colour, left, upper, width, lower - upper + 1);
  if (isRising && lower - upper > 2)
    drawLine(context, colours.panel, left + 1, upper + 1, width - 2, lower - upper - 1);
  const bar = Math.max(1, Math.round((volumes * volume) / maxVolume));
  context.globalAlpha = 0.35;
  drawLine(context, colour, left, bottom - bar, width, bar);
  context.globalAlpha = 1;
}

function drawLast(context, { shown, right, y, text }, colours) {
  const [, open, , , close] = shown.at(-1);
  const colour = close >= open ? colours.buy : colours.sell;
  for (let x = 0; x < right; x += 6) drawLine(context, colour, x, y(close), 2, 1);
  drawLine(context, colour, right + 2, y(close) - 10, canvas.clientWidth - right - 2, 20);
  context.fillStyle = colours.panel;
  context.fillText(text(close), right + 8, y(close) + 0.5);
}

function describe([ms, ...values], { text }, length, names) {
  const plain = { maximumSignificantDigits: 6, useGrouping: false }; // String() writes 1e-7
  const volume = grouped(values.pop().toLocaleString("en-US", plain));
  const parts = [...values.map(text), volume].map((value, index) => `${names[index]} ${value}`);
  return [timeOf(ms, LENGTHS[length], LENGTHS[length]), ...parts].join("  ");
}
