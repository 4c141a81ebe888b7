"""The configuration of docs/serving.md works with a real nginx: TLS, a host name, a sub-path."""

import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urljoin

import pytest
import trio
from twins.http_clients import BEARER, ORDER, QUOTED_TOKEN, Client, serving
from twins.programs import ROOT
from twins.trio_peers import until
from twins.virtual_time import real_time

NAME = "market.example.org"  # only in headers and the certificate; nothing resolves it
NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not (NGINX and shutil.which("openssl")), reason="needs nginx and openssl"),
]


class TlsClient(Client):
    def __init__(self, port: int, certificate: Path) -> None:
        super().__init__(port)
        self._context = ssl.create_default_context(cafile=certificate)

    def connect(self) -> socket.socket:
        return self._context.wrap_socket(super().connect(), server_hostname=NAME)


def documented_configuration(port: int, peer_port: int) -> str:
    """Return the block from the docs, with only its addresses and its folder of keys changed."""
    (block,) = re.findall(r"```nginx\n(.*?)```", (ROOT / "docs/serving.md").read_text(), re.DOTALL)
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


@real_time
async def test_page_orders_and_both_streams_work_behind_nginx(tmp_path: Path) -> None:
    async with (
        serving(allowed_hosts=[NAME], private=True) as (peer, direct),
        nginx(tmp_path, direct.port) as client,
    ):
        host = f"{NAME}:{client.port}"
        browser = {"Host": host, "Origin": f"https://{host}"}
        moved = await client.request("/tea", Host=host)
        assert (moved.status, moved.headers["location"]) == (301, f"https://{host}/tea/")
        page = await client.request("/tea/", Host=host)
        files = re.findall(r'(?:src|href)="([^"#]+)"', page.body.decode())
        assert {"page.js", "page.css"} <= set(files)
        for file in files:
            assert (await client.request(urljoin("/tea/", file), **browser)).status == 200, file

        assert (await client.request("/tea/api/peer", **browser)).status == 401
        placed = await client.request("/tea/api/orders", "POST", ORDER, **browser, **BEARER)
        assert (placed.fields["state"], peer.entry_count) == ("open", 1)
        foreign = browser | BEARER | {"Origin": "https://other.test"}
        assert (await client.request("/tea/api/orders", "POST", ORDER, **foreign)).status == 403

        stream = "/tea/api/stream?market=ONE"
        events = await client.request(f"{stream}&token={QUOTED_TOKEN}", **browser)
        offers = ["gossipbook", f"token.{QUOTED_TOKEN}"]
        websocket = await client.websocket(stream, offers, **browser)
        assert (events.fields["type"], websocket.fields["type"]) == ("peer", "peer")
    assert QUOTED_TOKEN not in (tmp_path / "access.log").read_text()
