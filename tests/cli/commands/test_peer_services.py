"""The lines that tell a peer's user where its services are."""

import re
from pathlib import Path

import pytest
from support.scenario import GENESIS
from support.trio_peers import keypair
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.cli.commands.peer_services import metrics_at, page_at


@real_time
async def test_the_token_of_a_page_is_shown_at_a_terminal_and_never_logged(tmp_path: Path) -> None:
    store = str(tmp_path / "alice.db")
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        async with page_at("127.0.0.1:0", store, with_token=True)(peer) as line:
            token = Path(f"{store}.token").read_text().strip()
            assert re.fullmatch(rf"page     http://127\.0\.0\.1:\d+/#token={token}", line)
        async with page_at("127.0.0.1:0", store, with_token=False)(peer) as line:
            assert re.match(r"page     http://127\.0\.0\.1:\d+/ ", line)
            assert f"{store}.token" in line and token not in line
        async with metrics_at("127.0.0.1:0")(peer) as line:
            assert re.fullmatch(r"metrics  http://127\.0\.0\.1:\d+/metrics", line)


@pytest.mark.parametrize("address", ["8080", "nowhere", "127.0.0.1:x"])
def test_a_wrong_address_is_told_before_the_peer_opens(address: str) -> None:
    with pytest.raises(gb.UsageError, match="HOST:PORT"):
        page_at(address, "alice.db", with_token=False)
