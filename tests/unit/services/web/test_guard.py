"""Access control of the web server: host names, origins with CORS, and private reads."""

from urllib.parse import urlsplit

import pytest
from support.http_clients import BEARER, ORDER, QUOTED_TOKEN, TOKEN, Client, serving
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.services import web
from gossipbook.services.web.guard import Access

FRONT_END = "http://localhost:5173"
PREFLIGHT = {
    "Access-Control-Request-Method": "PATCH",
    "Access-Control-Request-Headers": "authorization,content-type",
}


def test_host_names_and_origins_are_normalized_as_browsers_send_them() -> None:
    access = Access.of(
        hosts=["Market.Example.org", "tea_peer", "bücher.test", "[::1]"],
        origins=["HTTPS://App.test:443/", "http://[::1]:5173", "http://a.test:443", "tauri://app"],
    )
    assert access.hosts == {"market.example.org", "tea_peer", "xn--bcher-kva.test", "::1"}
    origins = {"https://app.test", "http://[::1]:5173", "http://a.test:443", "tauri://app"}
    assert access.origins == origins
    assert Access.of(hosts="peer", origins=FRONT_END) == Access({"peer"}, {FRONT_END}, False)


@pytest.mark.parametrize("name", ["", "*", "*.a.test", "a.test:80", "http://a.test", "a..b", "a b"])
def test_invalid_host_name_is_a_usage_error(name: str) -> None:
    with pytest.raises(gb.UsageError, match=r"invalid host name .*without scheme"):
        Access.of(hosts=[name])


@pytest.mark.parametrize(
    "origin",
    [
        "*",
        "null",
        "a.test:80",
        "http://*.test",
        "http://a/b",
        "http://a:x",
        "http://[",
        "http://:1",
    ],
)
def test_invalid_origin_is_a_usage_error(origin: str) -> None:
    with pytest.raises(gb.UsageError, match=r"invalid origin .*without path"):
        Access.of(origins=[origin])


@real_time
async def test_allowing_a_host_name_admits_only_that_host_and_its_own_origin() -> None:
    cases = [
        ("market.test", "https://market.test", 200),
        ("MARKET.test:8443", "https://market.test:8443", 200),
        ("market.test:443", "https://market.test", 200),
        ("market.test:443", "http://market.test", 403),
        ("market.test", "https://market.test:8443", 403),
        ("market.test", "https://other.test", 403),
        ("sub.market.test", "https://sub.market.test", 403),
        ("market.test.other.test", "https://market.test.other.test", 403),
    ]
    async with serving(allowed_hosts=["market.test"]) as (_, client):
        for host, origin, status in cases:
            reply = await client.request("/api/peer", Host=host, Origin=origin)
            assert reply.status == status, (host, origin)
            assert "access-control-allow-origin" not in reply.headers
        refusal = await client.request("/", Host="other.test")
        assert "'other.test'" in refusal.fields["message"]
        assert "--web-host" in refusal.fields["message"]


@real_time
async def test_allowed_origin_gets_cors_and_still_needs_the_token_to_write() -> None:
    async with serving(allowed_origins=[FRONT_END]) as (peer, client):
        preflight = await client.request("/api/orders", "OPTIONS", Origin=FRONT_END, **PREFLIGHT)
        assert "PATCH" in preflight.headers["access-control-allow-methods"]
        assert preflight.headers["access-control-allow-headers"] == "authorization,content-type"
        replies = [
            preflight,
            await client.request("/api/stream", Origin=FRONT_END),
            await client.request("/api/orders", "POST", ORDER, Origin=FRONT_END),
            await client.request("/api/orders", "POST", ORDER, Origin=FRONT_END, **BEARER),
            await client.request("/api/book?market=GOLD", Origin=FRONT_END),
        ]
        assert [reply.status for reply in replies] == [204, 200, 401, 200, 404]
        for reply in replies:
            assert reply.headers["access-control-allow-origin"] == FRONT_END
            assert reply.headers["vary"] == "Origin"
        assert (await client.websocket("/api/stream", Origin=FRONT_END)).status == 101
        assert peer.entry_count == 1


@real_time
async def test_allowing_an_origin_admits_no_similar_origin_or_foreign_host() -> None:
    similar = ["https://localhost:5173", "http://localhost:5174", "http://localhost", "null", ""]
    async with serving(allowed_origins=[FRONT_END]) as (_, client):
        for origin in similar:
            for method in ("GET", "OPTIONS"):
                reply = await client.request("/api/orders", method, Origin=origin, **PREFLIGHT)
                assert (reply.status, reply.fields["error"]) == (403, "Refused"), origin
                assert "access-control-allow-origin" not in reply.headers
        refusal = await client.websocket("/api/stream", Origin=similar[0])
        assert refusal.status == 403 and "--web-origin" in refusal.fields["message"]
        assert (await client.request("/", Host="other.test", Origin=FRONT_END)).status == 403


@real_time
async def test_private_server_shows_only_static_files_without_the_token() -> None:
    async with serving(private=True, allowed_origins=[FRONT_END]) as (_, client):
        for path in ("/", "/page.js"):
            assert (await client.request(path)).status == 200
        for path in ("/api/peer", "/api/orders", "/api/stream", "/%61pi/peer", "/api/nothing"):
            for headers in ({}, {"Authorization": f"Bearer {TOKEN}x"}):
                reply = await client.request(path, **headers)
                assert (reply.status, reply.fields["error"]) == (401, "Unauthorized"), path
                assert reply.headers["www-authenticate"].startswith("Bearer")
        assert (await client.request("/api/peer", **BEARER)).status == 200
        preflight = await client.request("/api/peer", "OPTIONS", Origin=FRONT_END, **PREFLIGHT)
        assert preflight.status == 204


@real_time
async def test_private_stream_takes_the_token_as_header_subprotocol_or_query() -> None:
    stream, offers = "/api/stream?market=ONE", ["gossipbook", f"token.{QUOTED_TOKEN}"]
    async with serving(private=True) as (_, client):
        accepted = [
            await client.websocket(stream, offers),
            await client.websocket(stream, **BEARER),
            await client.websocket(f"{stream}&token={QUOTED_TOKEN}"),
            await client.request(f"{stream}&token={QUOTED_TOKEN}"),
        ]
        assert [reply.fields["type"] for reply in accepted] == ["peer"] * 4
        assert accepted[0].headers["sec-websocket-protocol"] == "gossipbook"
        refused = [
            await client.websocket(stream),
            await client.websocket(stream, ["gossipbook", "token.wrong"]),
            await client.request(f"{stream}&token="),
            await client.request(f"{stream}&token=%FF"),
            await client.request(f"/api/peer?token={QUOTED_TOKEN}"),
            await client.request(f"/api/orders?token={QUOTED_TOKEN}", "POST", ORDER),
        ]
        assert [reply.status for reply in refused] == [401] * 6


@pytest.mark.long
@pytest.mark.parametrize("has_witness", [False, True])
@real_time
async def test_closed_group_needs_the_token_for_every_read(has_witness: bool) -> None:
    key = gb.Keypair.generate()
    witnesses = [key.peer_id] if has_witness else []
    genesis = gb.Genesis("club", [gb.Market("TEA")], [key.peer_id], witnesses=witnesses)
    async with gb.open_peer(genesis, key) as peer, web.serve(peer, port=0, token=TOKEN) as link:
        client = Client(urlsplit(link).port or 0)
        paths = (await client.request("/api/openapi.json", **BEARER)).fields["paths"]
        assert {"/api/stream", "/api/fills", "/api/ledger"} < set(paths)
        for path in paths:
            assert (await client.request(f"{path}?market=TEA")).status == 401, path
        assert (await client.websocket("/api/stream?market=TEA")).status == 401
        assert (await client.websocket("/api/stream?market=TEA", **BEARER)).status == 101
        assert (await client.request("/")).status == 200


@real_time
async def test_public_server_ignores_a_wrong_token_on_reads() -> None:
    async with serving() as (_, client):
        assert (await client.request("/api/peer", Authorization="Bearer wrong")).status == 200
        assert (await client.request("/api/stream?token=wrong")).status == 200
        assert (await client.websocket("/api/stream", ["gossipbook", "token.wrong"])).status == 101
