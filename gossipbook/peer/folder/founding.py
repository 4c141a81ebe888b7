"""Founding: creates the folder of a new market, whose founder is its only member and witness."""

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.genesis.network import Quorum
from gossipbook.identity import Keypair, PeerId
from gossipbook.peer.final.watermark import mark_new
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.opening import open_peer
from gossipbook.util.disk import sync_folder, write_file
from gossipbook.util.threads import in_thread

TICK_SIZE, LOT_SIZE = "0.01", "1"
MAX_OPEN_ORDERS = 10_000  # ample for a market maker, yet it stops a runaway bot
DEFAULT_MARKET = Market("DEMO", TICK_SIZE, LOT_SIZE, max_open_orders=MAX_OPEN_ORDERS)


async def found(
    folder: MemberFolder, market: Market, name: str | None, *, autopilot: bool = False
) -> Genesis:
    """Create a founder's folder, or whatever an interrupted call has left to do. Leave a member's
    folder as it is. Return the genesis that the folder holds. Raises UsageError and StoreError.

    The store is initialized here, the only place that knows the key to be unused. From then on, a
    missing or empty store is a lost one. With ``autopilot``, a new market gets a majority quorum.
    """
    genesis, keypair = await in_thread(_create_files, folder, market, name, autopilot)
    if folder.founding.exists():
        async with open_peer(genesis, keypair, store=folder.store, alone=True):
            pass
        await in_thread(_complete, folder)
    return genesis


def _create_files(
    folder: MemberFolder, market: Market, name: str | None, autopilot: bool
) -> tuple[Genesis, Keypair]:
    def new_genesis(founder: PeerId) -> Genesis:
        members = {folder.member_name(name): founder}
        quorum: Quorum = "majority" if autopilot else "two-thirds"
        return Genesis(market.symbol, [market], members, witnesses=[founder], quorum=quorum)

    with folder.preparing(name):
        if not folder.key.exists():
            new_genesis(Keypair.generate().peer_id)  # only validates
            folder.founding.touch()
        keypair = folder.load_or_create_key()
        if not folder.network.exists():
            if not folder.founding.exists():
                raise UsageError(folder.describe_missing_network())
            genesis = new_genesis(keypair.peer_id)
            write_file(folder.network, genesis._file_text(), replace=True)
        return Genesis.load(folder.network).origin, keypair


def _complete(folder: MemberFolder) -> None:
    with folder.explaining_errors():
        mark_new(folder.watched)
        folder.founding.unlink(missing_ok=True)
        sync_folder(folder.path)
