"""A TypeScript client generated from the OpenAPI document compiles the manual's requests."""

import json
import re
import shutil
import subprocess
from urllib.parse import parse_qsl

import pytest
import trio
from support.co_op import CO_OP
from support.programs import ROOT
from support.virtual_time import real_time
from support.web_client import api_of

import gossipbook as gb

PACKAGES = "openapi-typescript@7.13.0", "openapi-fetch@0.17.0", "typescript@5.9.3"
REFERENCE = (ROOT / "docs/reference/http_api.md").read_text()
GUIDE = (ROOT / "docs/guides/web.md").read_text()
PLACEHOLDERS = {"CURSOR": 0, "NEXT": 0, "N": 1, "true": True}

CLIENT = """
import createClient from "openapi-fetch";
import type { paths } from "./api.js";

const client = createClient<paths>();

// @ts-expect-error: an order needs a quantity, so the types are in force
await client.POST("/api/orders", { body: { market: "TEA", side: "buy", price: "1" } });
"""


def requests_in_the_manual():
    """Return each request as (method, URL, body or None)."""
    listed = re.findall(r"^\| `(GET|DELETE) (/api/[^`]+)`", REFERENCE, re.MULTILINE)
    listed += [("GET", url) for url in re.findall(r"`(?:GET )?(/api/\w+\?[^`]*\w)`", GUIDE)]
    bodies = re.findall(r"^    (POST|PATCH) (/api/\S+)\n(.*?)\n\n", REFERENCE, re.M | re.DOTALL)
    bodies += [("POST", *curl) for curl in re.findall(r"curl \S+(/api/\w+).*\n.*-d '(.*)'", GUIDE)]
    return [(method, url, None) for method, url in listed] + bodies


def call_of(method, url, body):
    """Return the TypeScript statement that sends a request."""
    path, _, query = url.partition("?")
    values = {
        name: int(text) if text.isdigit() else PLACEHOLDERS.get(text, text)
        for name, text in parse_qsl(query)
    }
    if path == "/api/stream":
        values["market"] = [values["market"]]
    options = {"params": {"query": values}} if values else {}
    options |= {"body": json.loads(body)} if body else {}
    return f'await client.{method}("{path}", {json.dumps(options)});\n'


async def openapi_document():
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        return await api.ok("GET /api/openapi.json")


@pytest.mark.long
@pytest.mark.release
@pytest.mark.skipif(shutil.which("npm") is None, reason="needs Node.js")
@real_time
async def test_generated_typescript_client_compiles_the_requests_in_the_manual(tmp_path):
    async def run(*command):
        done = await trio.run_process(
            command, cwd=tmp_path, capture_stdout=True, stderr=subprocess.STDOUT, check=False
        )
        assert done.returncode == 0, done.stdout.decode()

    document, requests = await openapi_document(), requests_in_the_manual()
    routes = {(method.upper(), path) for path, item in document["paths"].items() for method in item}
    shown = {(method, url.partition("?")[0]) for method, url, _ in requests}
    assert shown == routes - {("GET", "/api/openapi.json")}

    (tmp_path / "package.json").write_text('{"type": "module"}')
    (tmp_path / "openapi.json").write_text(json.dumps(document))
    (tmp_path / "client.ts").write_text(CLIENT + "".join(call_of(*request) for request in requests))
    await run("npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", *PACKAGES)
    await run("node_modules/.bin/openapi-typescript", "openapi.json", "--output", "api.ts")
    options = "--noEmit --strict --skipLibCheck --target es2022 --module nodenext"
    await run("node_modules/.bin/tsc", *options.split(), "client.ts")
