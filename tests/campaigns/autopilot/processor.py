"""CPU time that counts as virtual time, on one processor that all members share.

Measured time would keep a seed from replaying. So the calls that dominate a profile have fixed
prices, and each call by a member's process advances the clock.
"""

import sys
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

import trio
from campaigns.folders.machines import current_process
from nacl import bindings

from gossipbook.finality.autopilot.presence import Presence
from gossipbook.identity import Keypair
from gossipbook.peer.core.machine import GossipProtocol

PRICES_US = {
    (GossipProtocol, "handle"): 150,  # with its share of the driver, the links and the store
    (Presence, "observe"): 150,  # with the rest of a witness's review
    (Keypair, "sign"): 30,
    (bindings, "crypto_sign_open"): 80,
    (bindings, "crypto_core_ed25519_is_valid_point"): 80,
}


@contextmanager
def charging_work(slowness):
    """Charge each priced call ``slowness`` times its price."""
    _clear_caches()
    with ExitStack() as stack:
        for (owner, name), price_us in PRICES_US.items():
            priced = _priced(getattr(owner, name), slowness * price_us / 1e6)
            stack.enter_context(patch.object(owner, name, priced))
        yield


def _priced(function, price_s):
    def call(*arguments, **options):
        if current_process.get(None):  # the judge's reads are free
            trio.lowlevel.current_clock().jump(price_s)
        return function(*arguments, **options)

    return call


def _clear_caches():
    """Empty the LRU caches, in which an earlier run of the same seed would save priced calls."""
    modules = [module for name, module in sys.modules.items() if name.startswith("gossipbook")]
    for module in modules:
        for value in vars(module).values():
            if hasattr(type(value), "cache_info") and value.cache_info().maxsize:
                value.cache_clear()
