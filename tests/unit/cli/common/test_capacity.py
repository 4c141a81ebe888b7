"""`--max-links` and `--no-relay`: link limits, file descriptors, and warnings about refusals."""

import logging
from dataclasses import replace

import pytest
import trio
from click.testing import CliRunner
from support.homes import group_of
from support.scenario import GENESIS, limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.commands import peer as peer_command
from gossipbook.cli.common.capacity import config_for, reserve_descriptors
from gossipbook.services.health import problems


@pytest.mark.long
@virtual_time
async def test_refusal_at_the_link_limit_is_logged_once_by_each_peer(caplog):
    caplog.set_level(logging.WARNING, "gossipbook.links")
    async with group_of(["server", "home1", "home2", "home3"], ["server"]) as group:
        config = replace(config_for(2, relays=True), renew_us=10**15)  # no link is ever rotated out
        server = await group.start("server", alone=True, config=config)
        for home in ("home1", "home2", "home3"):
            late = await group.start(home, "server")
            await trio.sleep(1)
        with pytest.raises(gb.OwnHeadUnconfirmed, match=r"no room.*--max-links") as refusal:
            await late.submit(limit())
        assert "Check the addresses" not in str(refusal.value)
        assert "no room" in problems(late)["books"]
        await trio.sleep(12)
        assert group.links("server").keys() == {"home1", "home2"}
        warned = {record.own: record.message for record in caplog.records}
        assert len(caplog.records) == 2
        assert "has refused 1 connection; raise the limit" in warned[server.peer_id.hex()[:8]]
        assert "it has no room" in warned[late.peer_id.hex()[:8]]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ([], gb.GossipConfig()),
        (["--max-links", "500", "--no-relay"], gb.GossipConfig(crowd_limit=500, relay_tunnels=0)),
        (["--max-links", "5"], gb.GossipConfig(crowd_limit=5, link_limit=5, link_target=5)),
    ],
)
def test_link_options_are_passed_to_open_peer(options, expected, tmp_path, monkeypatch):
    def open_peer(*_, config, **__):
        raise SystemExit(0 if config == expected else f"opened with {config}")

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gb, "open_peer", open_peer)
    monkeypatch.setattr(peer_command.logs, "configure", lambda *_, **__: None)
    GENESIS.save("m.network")
    keypair(1).save("me.key")
    files = ["--network", "m.network", "--key", "me.key", "--store", "me.db"]
    result = CliRunner().invoke(peer_command.peer, [*files, *options])
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    ("before", "after", "warns"),
    [
        ((2_000, 4_096), (2_000, 4_096), False),
        ((1_024, 4_096), (1_576, 4_096), False),  # 1,000 links, 2 x 128 legs, 128 + 192 others
        ((256, 1_024), (1_024, 1_024), True),
    ],
)
def test_soft_limit_on_open_files_is_raised_to_fit_max_links(
    before, after, warns, monkeypatch, caplog
):
    resource, limits = pytest.importorskip("resource"), [before]
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, pair: limits.append(pair))
    reserve_descriptors(config_for(1_000, relays=True))
    assert limits[-1] == after
    assert ("may open 1,024 files" in caplog.text and "up to 1,576" in caplog.text) == warns
