"""`status`, `peers`, `members` and the log show who can reach whom."""

import json
import logging
from datetime import UTC, datetime

import pytest
import trio
from support.homes import group_of, key_of
from support.scenario import GENESIS
from support.trio_peers import keypair, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.reachability import describe_address, describe_reached
from gossipbook.cli.prompt.session import Session

NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
WITNESSES = ["ann", "home1", "home2"]


async def ask(peer, command):
    """Return the lines of an answer, and its fields as a client reads them."""
    peer.names.update({key_of(name).peer_id: name for name in WITNESSES})
    answer = await Session(peer).answer(command)
    return [line.text for line in answer.lines], json.loads(json.dumps(answer.fields))


@virtual_time
async def test_tunnel_is_reported_by_its_endpoints_its_relay_and_the_log(caplog):
    caplog.set_level(logging.INFO, "gossipbook.links")
    async with group_of([*WITNESSES, "home3"], WITNESSES) as group:
        ann = await group.start("ann", alone=True)
        for home in ("home1", "home2", "home3"):
            await group.start(home, "ann")
        await group.until_meshed(WITNESSES)
        await group.final_after("home3")

        lines, fields = await ask(group["home1"], "peers")
        assert [line.split()[0] for line in lines if "via ann" in line] == ["home2"]
        relays = {link["name"]: (link["via"], link["via_name"]) for link in fields["peers"]}
        assert relays == {"ann": (None, None), "home2": (ann.peer_id.hex(), "ann")}
        other = group["home2"].peer_id
        assert f"{other.hex()[:8]} is linked via {ann.peer_id.hex()[:8]}" in caplog.messages

        lines, fields = await ask(ann, "status")
        assert any(line.startswith("relays         1 tunnel between") for line in lines)
        assert fields["relayed_tunnels"] == 1 and fields["relayed_bytes"] > 0
        assert fields["reachability"]["reached_from"] == "internet"

        lines, fields = await ask(group["home1"], "status")
        assert "reached        not yet: no peer has dialled this one" in lines
        assert "advertises     home1" in lines and not any("relays" in line for line in lines)
        assert (fields["tunnels"], fields["reachability"]["reached_from"]) == (1, None)

        lines, _ = await ask(group["home3"], "status")
        assert not any(line.startswith("not voting") for line in lines)


@pytest.mark.long
@virtual_time
async def test_stalled_finality_is_reported_with_cause_and_remedy():
    async with group_of(WITNESSES) as group:
        await group.start("ann", alone=True, config=gb.GossipConfig(relay_tunnels=0))
        home = await group.start("home1", "ann")
        await group.start("home2", "ann")
        await trio.sleep(11)
        for command in ("members", "status"):
            lines, fields = await ask(home, command)
            for part in (
                "home2 is online, but not reachable from here",
                "witnesses that are online cannot reach each other",
                "linked to too few witnesses: home1",
                "Open a TCP port",
            ):
                assert any(part in line for line in lines), (command, part)
            assert fields["stall"]["cause"] == "unreachable"
        (unlinked,) = fields["not_voting"]
        assert (unlinked["problem"], unlinked["online"]) == ("away", True)
        with pytest.raises(gb.UsageError, match=r"cannot reach each other.*Open a TCP port"):
            await ask(home, "health")


@real_time
async def test_loopback_link_does_not_prove_public_reachability():
    listening = gb.open_peer(GENESIS, keypair(1), transport=gb.TlsTransport("127.0.0.1:0"))
    async with (
        listening as ann,
        gb.open_peer(
            GENESIS, keypair(2), transport=gb.TlsTransport(), bootstrap=[ann.address]
        ) as ben,
    ):
        await until(lambda: bool(ann.peers() and ben.peers()), "they are linked")
        assert ann.reachability.reached_from == "this machine"
        assert ben.reachability == gb.Reachability(None, None, None)


@pytest.mark.parametrize(
    ("address", "origin", "begins", "remedy"),
    [
        (None, None, "no: this peer only dials others", "--listen HOST:PORT"),
        ("0.0.0.0:7001", None, "not yet", "open TCP port 7001"),
        ("10.0.0.2:7001", "private network", "only from a private network", "--advertise"),
        ("0.0.0.0:7001", "this machine", "only from this machine", "open TCP port 7001"),
        ("127.0.0.1:7001", "this machine", "only from this machine", "--listen 0.0.0.0:7001"),
    ],
)
def test_peer_that_was_not_reached_from_outside_gets_a_remedy(address, origin, begins, remedy):
    text = describe_reached(gb.Reachability(address, origin, origin and NOON))
    assert text.startswith(begins) and remedy in text


def test_peer_on_a_wildcard_address_advertises_only_its_port():
    reachability = gb.Reachability("[::]:7001", "internet", NOON)
    assert describe_address(reachability).startswith("port 7001, at the address from which")
    assert describe_reached(reachability) == "yes, last at 2026-01-01 12:00:00 UTC"
