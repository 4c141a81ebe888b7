"""A sole witness and her guests, who come as they do with ``start`` and ``join``."""

import trio

import gossipbook as gb
from gossipbook.testing import LiveCluster


class GuestCluster(LiveCluster):
    """The genesis lists only the host, who admits the others. They start with her address alone."""

    _has_opened = False

    async def _start_all(self, *arguments) -> None:
        await super()._start_all(*arguments)
        self._has_opened = True

    async def _start(self, host, contacts, **options) -> None:
        founder = self._hosts[0]
        if host is founder and not self._has_opened:
            self.genesis = self.genesis.changed(members=self.genesis.witnesses)
        elif not self._has_opened:
            await _admit(founder.peer, host.keypair.peer_id)
        if host is not founder:
            contacts, options = [founder], {"rejoin": True}
        await super()._start(host, contacts, **options)


async def _admit(founder: gb.Peer, key: gb.PeerId) -> None:
    await founder.approve(gb.Admit(key, witness=False))
    while key not in founder.membership.members:
        await trio.sleep(0.05)
