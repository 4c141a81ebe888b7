"""Real processes: one member on a server, and four behind NAT routers on slow lines."""

import time

import pytest
from campaigns.e2e.namespaces import Internet, forward_port, why_unavailable

import gossipbook as gb
from gossipbook.cli.demo.processes import PeerProcess

pytestmark = pytest.mark.long

HOMES = "ben", "cat", "dan", "eve"
TIMEOUT_S = 120


class Friends:
    def __init__(self, internet, folder):
        self.machines = {"ann": internet.server()}
        self.machines |= {name: internet.laptop(kbit_per_s=1_000) for name in HOMES}
        self.peers, self._folder = {}, folder
        self.keys = {
            name: gb.Keypair.load_or_create(folder / f"{name}.key").peer_id
            for name in self.machines
        }
        gb.Genesis("friends", [gb.Market("TEA")], self.keys, witnesses=self.keys.values()).save(
            folder / "friends.network"
        )

    def start(self, name):
        peer = self.peers[name] = PeerProcess(
            name,
            network=self._folder / "friends.network",
            key=self._folder / f"{name}.key",
            store=self._folder / f"{name}.db",
        )
        peer.program = [*self.machines[name].prefix, *peer.program]
        join = [] if name == "ann" else ["--join", f"{self.machines['ann'].public_ip}:7000"]
        peer.start("--listen", "0.0.0.0:7000", *join)

    def kill(self, name):
        self.peers.pop(name).kill()

    def tunnels(self, name):
        """Return whether each link of this peer is a tunnel, by the remote peer's name."""
        links = {link["peer_id"]: link for link in self.peers[name].ask("peers")["peers"]}
        return {
            other: links[key.hex()]["via"] is not None
            for other, key in self.keys.items()
            if key.hex() in links
        }

    def all_vote(self):
        answers = [peer.ask("members") for peer in self.peers.values()]
        return all(member["votes"] for answer in answers for member in answer["members"])

    def until(self, condition, description):
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            logs = (f"\n--- {name}\n{peer.logged()}" for name, peer in self.peers.items())
            assert time.monotonic() < deadline, description + "".join(logs)
            time.sleep(0.2)

    def trade(self, seller, buyer, *, final_count):
        for name, side in (seller, "sell"), (buyer, "buy"):
            self.until(lambda name=name: self.peers[name].ask("status")["can_sign"], "can sign")
            self.peers[name].ask(f"{side} 1 100")
        for peer in self.peers.values():
            self.until(
                lambda peer=peer: len(peer.ask("ledger")["trades"]) == final_count,
                f"{final_count} trades are final at {peer.name}",
            )


@pytest.fixture
def friends(tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet() as internet:
        friends = Friends(internet, tmp_path)
        try:
            yield friends
        finally:
            for name in [*friends.peers]:
                friends.kill(name)


def test_members_behind_nat_trade_with_default_settings(friends):
    for name in friends.machines:
        friends.start(name)
    friends.trade("ben", "eve", final_count=1)
    through_ann = {"ann": False, "cat": True, "dan": True, "eve": True}
    friends.until(lambda: friends.tunnels("ben") == through_ann, "ben has three tunnels")
    friends.until(friends.all_vote, "a witness that started after the first seal votes, too")

    friends.kill("ann")
    friends.start("ann")
    friends.trade("cat", "dan", final_count=2)

    friends.kill("eve")
    forward_port(friends.machines["eve"], 7000)
    friends.start("eve")
    direct = dict.fromkeys(["ann", "ben", "cat", "dan"], False)
    friends.until(lambda: friends.tunnels("eve") == direct, "eve's links are direct")

    friends.kill("ann")
    friends.trade("ben", "cat", final_count=3)
    through_eve = {"cat": True, "dan": True, "eve": False}
    friends.until(lambda: friends.tunnels("ben") == through_eve, "the tunnels move to eve")
