"""Runs a real nginx on loopback, with the configuration of docs/guides/web.md."""

import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio
from support.http_clients import Client
from support.programs import ROOT
from support.trio_peers import until

NAME = "market.example.org"  # only in headers and the certificate; nothing resolves it
NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")


class TlsClient(Client):
    def __init__(self, port: int, certificate: Path) -> None:
        super().__init__(port)
        self._context = ssl.create_default_context(cafile=certificate)

    def connect(self) -> socket.socket:
        return self._context.wrap_socket(super().connect(), server_hostname=NAME)


def documented_configuration(port: int, peer_port: int) -> str:
    """Return the nginx configuration from the docs, with only its addresses and the folder of its
    TLS keys changed.
    """
    (block,) = re.findall(
        r"```nginx\n(.*?)```", (ROOT / "docs/guides/web.md").read_text(), re.DOTALL
    )
    changes = {
        "listen 443": f"listen 127.0.0.1:{port}",
        "127.0.0.1:8080": f"127.0.0.1:{peer_port}",
        f"/etc/ssl/{NAME}/": "",
    }
    for documented, here in changes.items():
        assert documented in block
        block = block.replace(documented, here)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    folders = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
    process = "daemon off; master_process off; pid nginx.pid; events {}"
    return f"{process}\nhttp {{ access_log access.log; {folders}\n{block}}}\n"


@asynccontextmanager
async def nginx(folder: Path, peer_port: int) -> AsyncIterator[TlsClient]:
    certify = (
        f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={NAME} "
        f"-addext subjectAltName=DNS:{NAME} -keyout privkey.pem -out fullchain.pem"
    )
    await trio.run_process(certify.split(), cwd=folder, stderr=subprocess.DEVNULL)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    (folder / "nginx.conf").write_text(documented_configuration(port, peer_port))
    command = [NGINX, "-p", folder, "-c", "nginx.conf", "-e", "error.log"]
    async with trio.open_nursery() as nursery:
        await nursery.start(partial(trio.run_process, command))
        await until((folder / "nginx.pid").exists, "nginx listens")
        yield TlsClient(port, folder / "fullchain.pem")
        nursery.cancel_scope.cancel()
