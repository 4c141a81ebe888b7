"""The configuration of docs/guides/web.md works with a real nginx: TLS, a host name, a
sub-path."""

import re
import shutil
from pathlib import Path
from urllib.parse import urljoin

import pytest
from support.http_clients import BEARER, ORDER, QUOTED_TOKEN, serving
from support.nginx import NAME, NGINX, nginx
from support.virtual_time import real_time

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not (NGINX and shutil.which("openssl")), reason="needs nginx and openssl"),
]


@real_time
async def test_nginx_proxies_the_page_the_order_api_and_both_stream_types(tmp_path: Path) -> None:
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
