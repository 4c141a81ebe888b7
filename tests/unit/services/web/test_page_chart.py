"""The page's chart, drawn in Node.js on a canvas that only counts its calls."""

import shutil
import subprocess

import pytest

from gossipbook.services.web.static import PAGE

SCRIPT = """
let count = 0;
const draw = (...values) => {
  if (++count > 200) throw new Error("the chart draws without end");
  if (values.some(Number.isNaN)) throw new Error("a coordinate is no number");
  return { width: 40 };
};
const context = new Proxy({}, { get: () => draw });
const element = { clientWidth: 800, clientHeight: 300, getContext: () => context };
globalThis.document = { querySelector: () => element };
globalThis.devicePixelRatio = 1;
globalThis.getComputedStyle = () => ({ getPropertyValue: () => "" });

const { drawChart } = await import("./chart.js");
for (const tick of ["0.00000001", "0.05", "1", "1000"])
  for (let bits = 0; bits <= 63; bits++)
    for (const spread of [0, 1, 2048, 2 ** bits - 1]) {
      const [high, low] = [2 ** bits * tick, Math.max(1, 2 ** bits - spread) * tick];
      const sortedCandles = () => [[60_000, low, high, low, high, 3]];
      count = 0;
      drawChart({ view: { length: "1m", sortedCandles }, market: { tick_size: tick } });
    }
"""


@pytest.mark.long
@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_chart_has_few_grid_lines_at_every_size_of_price(tmp_path):
    page = shutil.copytree(PAGE, tmp_path / "page")
    (page / "package.json").write_text('{"type": "module"}')
    subprocess.run(["node", "--input-type=module", "--eval", SCRIPT], cwd=page, check=True)
