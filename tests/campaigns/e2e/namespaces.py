"""Servers and NAT routers in anonymous network namespaces, which have no route out::

    laptop -- router (NAT) --+
    laptop -- router (NAT) --+-- bridge -- server

Each namespace lives as long as a `cat` that reads a pipe from this process.
"""

import os
import shutil
import subprocess
from contextlib import ExitStack

PATH = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
ENVIRONMENT = {**os.environ, "PATH": PATH}
TOOLS = "unshare", "nsenter", "ip", "tc", "nft"
LAPTOP_IP = "192.168.0.2"
"""The same private address behind every router."""

FIREWALL = """
table ip router {
    chain leaving { type nat hook postrouting priority srcnat; oifname "wan" masquerade; }
    chain arriving { type nat hook prerouting priority dstnat; }
    chain unasked { type filter hook input priority filter; iifname "wan" drop; }
}
"""


def why_unavailable():
    """Return why this machine cannot build the test network; None if it can."""
    if missing := [tool for tool in TOOLS if not shutil.which(tool, path=PATH)]:
        return f"it needs {', '.join(missing)}"
    probe = "unshare", "--net", "nft", "--file", "-"
    result = subprocess.run(probe, input=FIREWALL.encode(), capture_output=True, env=ENVIRONMENT)
    return "it needs root, and NAT in the kernel" if result.returncode else None


class Namespace:
    """A network namespace. ``prefix`` is the command line that runs a program in it."""

    def __init__(self, stack):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        keeper = stack.enter_context(subprocess.Popen(["unshare", "--net", "cat"], **pipes))
        keeper.stdin.write(b"!")
        assert keeper.stdout.read(1) == b"!", "the namespace exists once `cat` echoes"
        self.pid = keeper.pid
        self.prefix = ["nsenter", "--target", str(self.pid), "--net"]
        self.public_ip = None
        self.router = None
        self.run("ip link set lo up")

    def run(self, *lines, stdin=None):
        command = [*self.prefix, "sh", "-e", "-c", "\n".join(lines)]
        subprocess.run(command, input=stdin, text=True, check=True, env=ENVIRONMENT)

    def connect(self, device, ip, other, other_device):
        self.run(
            f"ip link add {device} type veth peer name {other_device} netns {other.pid}",
            f"ip address add {ip}/24 dev {device}",
            f"ip link set {device} up",
        )
        other.run(f"ip link set {other_device} up")


class Internet(ExitStack):
    """The bridge that joins servers and routers."""

    def __init__(self, subnet="203.0.113"):
        super().__init__()
        self._bridge = Namespace(self)
        self._bridge.run("ip link add bridge0 up type bridge")
        self._count = 0
        self._subnet = subnet

    def server(self):
        self._count += 1
        server, port = Namespace(self), f"port{self._count}"
        server.public_ip = f"{self._subnet}.{self._count}"
        server.connect("wan", server.public_ip, self._bridge, port)
        self._bridge.run(f"ip link set {port} master bridge0")
        return server

    def laptop(self, kbit_per_s):
        """Return a machine behind a router of its own, on a line with this rate each way."""
        router, laptop = self.server(), Namespace(self)
        laptop.connect("eth0", LAPTOP_IP, router, "lan")
        queue = f"root tbf rate {kbit_per_s}kbit burst 4kb latency 500ms"
        router.run(
            "ip address add 192.168.0.1/24 dev lan",
            "echo 1 > /proc/sys/net/ipv4/ip_forward",
            *[f"tc qdisc add dev {device} {queue}" for device in ("wan", "lan")],
            "nft --file -",
            stdin=FIREWALL,
        )
        laptop.run("ip route add default via 192.168.0.1")
        laptop.router, laptop.public_ip = router, router.public_ip
        return laptop


def readdress(machine, ip, *, gateway=None):
    """Replace the address of a server or a router, as DHCP does. None leaves it without one."""
    machine.public_ip = ip
    machine.run("ip -4 address flush dev wan")
    if ip:
        machine.run(f"ip address add {ip}/24 dev wan")
    if gateway:
        machine.run(f"ip route add default via {gateway}")


def forward_port(laptop, port):
    rule = f"iifname wan tcp dport {port} dnat to {LAPTOP_IP}"
    laptop.router.run(f"nft add rule ip router arriving {rule}")
