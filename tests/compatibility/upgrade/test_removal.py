"""A witness of 0.5 drops a removed member before it sends the seal, and then only refuses it."""

import pytest
import trio
from support.trio_peers import keypair, until

import gossipbook as gb
from gossipbook.gossip import exclusion

RELEASE = "fc74fae8"


@pytest.mark.long
@pytest.mark.trio
async def test_member_infers_its_removal_from_refusals_over_tls(old, tmp_path, monkeypatch):
    monkeypatch.setattr(exclusion, "REFUSED_FOR_US", 1_000_000)
    keys = [keypair(1).peer_id, keypair(2).peer_id]
    genesis = gb.Genesis("club", [gb.Market("TEA")], keys, witnesses=keys[:1])
    genesis.save(tmp_path / "club.network")
    async with (
        old.open_peer(
            old.Genesis.load(tmp_path / "club.network"),
            old.Keypair.from_seed(keypair(1).seed),
            transport=old.TlsTransport("127.0.0.1:0"),
        ) as witness,
        gb.open_peer(
            genesis,
            keypair(2),
            transport=gb.TlsTransport(None),  # a witness that dials it could deliver the seal
            bootstrap=[witness.address],
        ) as member,
    ):
        await until(lambda: member.caught_up, "the member has caught up")
        await witness.approve(old.Remove(member.peer_id))
        await until(lambda: not member.peers(), "the link is dropped")
        with trio.fail_after(30), pytest.raises(gb.NotAMember, match="probably been removed"):
            await member.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
