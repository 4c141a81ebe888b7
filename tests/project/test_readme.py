"""The README's examples run, and the documented `make` targets exist."""

import re
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from hypothesis import Phase
from support.programs import run_python
from support.trio_peers import until

import gossipbook as gb

ROOT = Path(__file__).parents[2]
APP, PROPERTY_TEST = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)


@pytest.mark.long
@pytest.mark.trio
async def test_app_buys_once_and_prints_its_bill(tmp_path: Path) -> None:
    async def run_bot() -> None:
        bot = partial(run_python, "-c", APP, invitation, cwd=tmp_path)
        done = await trio.to_thread.run_sync(bot)
        assert (done.stdout, done.stderr) == ("-120\n", "")

    async with gb.start_market(tmp_path / "ann", gb.Market("KWH"), listen="127.0.0.1:0") as ann:
        await ann.place(gb.LimitOrder("KWH", "sell", price=40, quantity=10))
        invitation = ann.invite()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_bot)
            await until(lambda: ann.trades("KWH", final=True), "the bot buys")
            await ann.approve(gb.ListMarket(gb.Market("KWH", closes=gb.HALTED)))
        await run_bot()


@pytest.mark.long
def test_property_test_passes() -> None:
    run_property_test(PROPERTY_TEST, examples=5)


@pytest.mark.long
@pytest.mark.soak
def test_property_test_fails_with_a_new_client_id_at_each_start() -> None:
    with pytest.raises(AssertionError, match="have converged"):
        run_property_test(
            PROPERTY_TEST.replace("id=1", "id=int(peer.now().timestamp() * 1000)"), examples=100
        )


@pytest.mark.long
def test_property_test_fails_if_the_buyer_does_nothing() -> None:
    with pytest.raises(AssertionError, match="have converged"):
        run_property_test(re.sub("await peer.submit.*", "pass", PROPERTY_TEST), examples=1)


def test_documented_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    for page in ("README.md", "CONTRIBUTING.md"):
        calls = re.findall(r"(?:^ +|`)make((?: [a-z-]+)+)", (ROOT / page).read_text(), re.MULTILINE)
        for target in "".join(calls).split():
            assert f"\n{target}:" in makefile


def run_property_test(code: str, *, examples: int) -> None:
    """Run the README's test on fixed examples, without shrinking."""
    faster = f"phases=[Phase.generate], derandomize=True, max_examples={examples}"
    names: dict[str, Any] = {"__name__": "readme", "Phase": Phase}
    exec(code.replace("@settings(", f"@settings({faster}, "), names)
    names["test_buys_once"]()
