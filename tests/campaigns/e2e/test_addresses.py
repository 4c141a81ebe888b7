"""Real processes whose addresses change, and the recipes of docs/operations/running.md.

Every machine is a network namespace without a route out.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from campaigns.e2e.namespaces import (
    ENVIRONMENT,
    LAPTOP_IP,
    Internet,
    Namespace,
    forward_port,
    readdress,
    why_unavailable,
)

from bench.worlds._members import Member
from gossipbook import UsageError

pytestmark = pytest.mark.long

TIMEOUT_S = 120
NAMES = "ann", "bob", "cat", "dan", "eve", "fay"
KBIT_PER_S = 10_000


class Market(ExitStack):
    """The members of one market, and their machines."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.machines, self.running = directory, {}, {}
        self.invitation = None
        self.callback(lambda: [member.kill() for member in self.running.values()])

    def share_wifi(self):
        wifi = self.enter_context(Internet("192.168.1"))
        self.machines = {name: wifi.server() for name in NAMES[:3]}
        for name, machine in self.machines.items():
            self.move(name, machine.public_ip)

    def live_in_homes(self, count):
        self.internet = self.enter_context(Internet())
        self.machines = {name: self.internet.laptop(KBIT_PER_S) for name in NAMES[:count]}

    def move(self, name, ip, *, has_router=True):
        gateway = f"{ip.rpartition('.')[0]}.254" if ip and has_router else None  # nobody is there
        readdress(self.machines[name], ip, gateway=gateway)

    def run(self, name, *words):
        member = self.running[name] = Member(name, self.directory, self.machines[name].prefix)
        member.run(*words)
        member.send_line("whoami")
        while json.loads(member.process.stdout.readline() or "{}").get("line") == 0:
            pass  # an invitation that the start has printed
        assert member.process.poll() is None, member.logged()

    def start(self, *options):
        self.run("ann", "start", "--autopilot", *options)
        self.invitation = self.ask("ann", "invite 9")["invitation"]

    def join(self, name, *options):
        self.run(name, "join", self.invitation, "--autopilot", *options)

    def seat_three(self, *options):
        self.start(*options)
        for name in "bob", "cat":
            self.join(name, *options)
        self.until_seated(*NAMES[:3])

    def stop(self, *names):
        for name in names:
            self.running.pop(name).leave()

    def ask(self, name, line):
        return self.running[name].ask(line)

    def shown(self, name, *words):
        """Return a command's answer as a person sees it."""
        command = sys.executable, "-m", "gossipbook", "ask", f"{name}/me.db", *words
        return subprocess.check_output(command, cwd=self.directory, text=True, timeout=TIMEOUT_S)

    def witnesses(self, name):
        return {row["name"] for row in self.ask(name, "members")["members"] if row["decides"]}

    def linked_hosts(self, name):
        links = [link for link in self.ask(name, "peers")["peers"] if link["via"] is None]
        return {(link["address"] or "").rpartition(":")[0] for link in links}

    def until(self, holds_at, description, names=None):
        deadline = time.monotonic() + TIMEOUT_S
        while not all(map(holds_at, names or self.running)):
            logs = (f"\n--- {name}\n{member.logged()}" for name, member in self.running.items())
            assert time.monotonic() < deadline, description + "".join(logs)
            time.sleep(0.25)

    def until_seated(self, *names):
        self.until(lambda name: self.witnesses(name) == set(names), f"{names} have the seats")

    def until_linked_at_present_addresses(self):
        hosts = {name: self.machines[name].public_ip for name in self.running}
        self.until(
            lambda name: self.linked_hosts(name) == {*hosts.values()} - {hosts[name]},
            f"all are linked at {hosts}",
        )

    def finalize_orders(self):
        for name in self.running:
            self.until(lambda name: self.ask(name, "status")["can_sign"], "it can sign", [name])
            self.ask(name, "buy 1 1")
        self.until(lambda name: self.ask(name, "status")["all_final"], "all orders are final")


@pytest.fixture
def market(tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Market(tmp_path) as market:
        yield market


def test_programs_follow_the_address_of_their_machine(market):
    program = Path(__file__).with_name("moving_laptop.py")
    command = *Namespace(market).prefix, sys.executable, program
    subprocess.run(command, cwd=market.directory, env=ENVIRONMENT, check=True, timeout=TIMEOUT_S)


# ---------------------------------------------------------------- a shared Wi-Fi


@pytest.mark.release
def test_members_that_move_in_turn_stay_linked_without_discovery(market):
    market.share_wifi()
    market.seat_three()
    for name, ip in ("bob", "192.168.1.21"), ("cat", "192.168.1.22"), ("ann", "192.168.1.20"):
        market.move(name, ip)
        market.until_linked_at_present_addresses()
        market.finalize_orders()
        assert market.ask(name, "invite")["invitation"].startswith(f"{ip}:")
    assert "192.168.1.21:" in market.shown("bob", "status")
    printed = market.shown("bob", "invite")
    assert "--lan" not in printed and "private" not in printed


@pytest.mark.release
@pytest.mark.parametrize(("has_router", "idle_s"), [(True, 0), (False, 0), (True, 22)])
def test_members_with_lan_find_each_other_in_another_subnet(market, has_router, idle_s):
    market.share_wifi()
    market.seat_three("--lan")
    assert "--as NAME --autopilot --lan\n" in market.shown("bob", "invite")
    time.sleep(idle_s)  # idle peers notice a dead link later
    for number, name in enumerate(market.running, 1):
        market.move(name, f"10.7.0.{number}", has_router=has_router)
    moved_s = time.monotonic()
    market.until_linked_at_present_addresses()
    print(f"linked after {time.monotonic() - moved_s:.1f} s")
    market.finalize_orders()


@pytest.mark.release
def test_members_that_have_all_moved_are_told_of_lan_which_reunites_them(market):
    market.share_wifi()
    market.seat_three()
    for number, name in enumerate(market.running, 1):
        market.move(name, f"10.7.0.{number}")
    market.until(lambda name: "--lan" in market.shown(name, "peers"), "each is told")
    with pytest.raises(UsageError, match="no peer is linked"):
        market.ask("bob", "wait equal --within 15")
    market.until(lambda name: "--lan" in market.running[name].logged(), "a wait tells", ["bob"])
    market.stop(*market.running)

    market.move("cat", None)  # it wakes before its Wi-Fi does
    market.join("cat", "--lan")
    assert market.ask("cat", "whoami")["address"] is None
    assert "--lan" not in market.running["cat"].logged()
    market.run("ann", "start", "--autopilot", "--lan")
    market.join("bob", "--lan")
    market.move("cat", "10.7.0.9")
    market.until_linked_at_present_addresses()
    market.finalize_orders()


@pytest.mark.release
def test_member_that_has_missed_every_move_returns_with_a_new_invitation(market):
    market.share_wifi()
    market.start()
    market.join("bob")
    market.stop("bob")
    market.move("ann", "192.168.1.20")
    market.move("bob", "192.168.1.21")
    market.join("bob")
    told = market.running["bob"].logged()
    assert "new invitation" in told and "--lan" in told
    market.ask("bob", f"join {market.ask('ann', 'invite')['invitation']}")
    market.finalize_orders()


# ---------------------------------------------------------------- homes


@pytest.mark.release
def test_homes_that_advertise_names_survive_new_public_addresses(market):
    market.live_in_homes(3)
    routers = {name: market.machines[name].router for name in ("ann", "bob")}
    hosts = market.directory / "hosts"  # stands in for dynamic DNS

    def publish_names():
        lines = [f"{router.public_ip} {name}.example.org\n" for name, router in routers.items()]
        hosts.write_text("".join(lines))

    publish_names()
    with_hosts = "unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"', hosts
    for machine in market.machines.values():
        machine.prefix += with_hosts
    for name in routers:
        forward_port(market.machines[name], 7000)
    market.start("--listen", "0.0.0.0:7000", "--advertise", "ann.example.org:7000")
    market.join("bob", "--listen", "0.0.0.0:7000", "--advertise", "bob.example.org:7000")
    market.join("cat")
    market.until_seated("ann", "bob", "cat")
    assert f"{LAPTOP_IP} is a private address" in market.shown("cat", "invite")
    assert "private" not in market.shown("bob", "invite")

    for number, router in enumerate(routers.values(), 101):
        router.run(  # the others' ARP caches still lead here
            "nft 'add chain ip router gone { type filter hook prerouting priority raw; }'",
            f"nft add rule ip router gone ip daddr {router.public_ip} drop",
        )
        readdress(router, f"203.0.113.{number}")
    publish_names()
    market.finalize_orders()
    market.until_seated("ann", "bob", "cat")
    market.running.pop("ann").kill()
    market.finalize_orders()


@pytest.mark.release
def test_guest_joins_five_homes_through_the_only_open_port_whose_owner_has_no_seat(market):
    market.live_in_homes(6)
    forward_port(market.machines["ann"], 7000)
    public = f"{market.machines['ann'].public_ip}:7000"
    market.start("--advertise", public)
    for name in NAMES[1:5]:
        market.join(name)
    market.until_seated(*NAMES[:5])
    # A stop would otherwise cost the witnesses that have no tunnels yet their seats.
    market.until(lambda name: len(market.ask(name, "peers")["peers"]) == 4, "all are linked")

    market.stop("ann")
    market.run("ann", "start")  # without the option it only relays, so four volunteers remain
    market.until(lambda name: len(market.witnesses(name)) == 3, "three have seats")
    seated = market.witnesses("ann")
    (spare,) = set(NAMES[1:5]) - seated
    market.stop(spare, "ann")
    market.start()  # ann takes the spare's place as the fourth volunteer, which gets no seat
    market.run(spare, "join", market.invitation)
    assert market.invitation.startswith(f"{public}/")

    market.run("fay", "join", market.invitation)
    market.finalize_orders()
    assert market.witnesses("fay") == market.witnesses("ann") == seated
    assert set(re.findall(r"number of witnesses is (\d)", market.running["ann"].logged())) == {"3"}


# ---------------------------------------------------------------- a VPN


@pytest.mark.release
def test_homes_in_a_vpn_need_no_open_port_and_return_to_it_after_an_outage(market):
    if not (shutil.which("wg") and shutil.which("wireguard-go")):
        pytest.skip("it needs wg and wireguard-go")
    market.live_in_homes(3)
    connect_by_wireguard(market)
    market.start("--listen", "100.64.0.1:7000")
    for name in "bob", "cat":
        market.join(name)
    market.until_seated("ann", "bob", "cat")
    market.until_linked_at_present_addresses()

    laptop = market.machines["bob"]
    for action, host in ("delete", LAPTOP_IP), ("add", "100.64.0.2"):
        laptop.run(f"ip address {action} 100.64.0.2/24 dev wg{laptop.pid}")
        market.until(
            lambda name, host=host: market.ask(name, "whoami")["address"].startswith(f"{host}:"),
            f"bob listens at {host}",
            ["bob"],
        )
    market.finalize_orders()
    market.until_seated("ann", "bob", "cat")
    market.running.pop("ann").kill()
    market.finalize_orders()


def connect_by_wireguard(market):
    """Give machine N the address 100.64.0.N, in a VPN whose hub is a server."""
    hub = market.internet.server()
    hub_key = start_wireguard(market, hub, "100.64.0.254")
    hub.run("echo 1 > /proc/sys/net/ipv4/ip_forward")
    for number, machine in enumerate(market.machines.values(), 1):
        machine.public_ip = f"100.64.0.{number}"
        key = start_wireguard(market, machine, machine.public_ip)
        hub.run(f"wg set wg{hub.pid} peer {key} allowed-ips {machine.public_ip}")
        machine.run(
            f"wg set wg{machine.pid} peer {hub_key} allowed-ips 100.64.0.0/24 "
            f"endpoint {hub.public_ip}:51820 persistent-keepalive 5"
        )


def start_wireguard(market, machine, ip):
    """Create the machine's interface, and return its public key."""
    device = f"wg{machine.pid}"  # the control sockets of all namespaces share one folder
    command = *machine.prefix, "wireguard-go", "--foreground", device
    daemon = market.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
    market.callback(daemon.terminate)
    market.until(Path.exists, "WireGuard runs", [Path(f"/var/run/wireguard/{device}.sock")])
    machine.run(
        f"wg genkey | wg set {device} listen-port 51820 private-key /dev/stdin",
        f"ip address add {ip}/24 dev {device}",
        f"ip link set {device} up",
    )
    show = *machine.prefix, "wg", "show", device, "public-key"
    return subprocess.check_output(show, text=True).strip()


@pytest.mark.release
def test_members_find_each_other_once_a_login_page_lets_them_through(market):
    market.share_wifi()
    market.start("--lan")
    market.join("bob", "--lan")
    for number, name in enumerate(market.running, 1):
        market.machines[name].run(
            "nft add table ip portal",
            "nft 'add chain ip portal input { type filter hook input priority 0; }'",
            "nft add rule ip portal input iifname wan drop",
        )
        market.move(name, f"10.7.0.{number}")
    time.sleep(20)  # beyond the queries of zeroconf's start
    for name in market.running:
        market.machines[name].run("nft delete table ip portal")
    market.until_linked_at_present_addresses()
