"""Runs the peer in node/ as a process, and sends it the requests of its main.mjs."""

import json
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import trio
from compatibility.vectors.files import to_json
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import gossipbook as gb

SOURCE = Path(__file__).parent / "node"

NodePeer = Callable[..., Awaitable[Any]]
"""Takes the name and the fields of a request, and returns the answer."""


@asynccontextmanager
async def open_node_peer(network_file: Path, key: gb.Keypair) -> AsyncIterator[NodePeer]:
    command = ["node", SOURCE / "main.mjs", network_file, key.seed.hex()]
    process = await trio.lowlevel.open_process(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )

    async def ask(name: str, **fields: Any) -> Any:
        await process.stdin.send_all(json.dumps({"op": name, **to_json(fields)}).encode() + b"\n")
        line = bytearray()
        while not line.endswith(b"\n"):
            data = await process.stdout.receive_some()
            assert data, "the Node.js peer has exited"
            line += data
        return json.loads(line)

    try:
        yield ask
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.stdio.aclose()
            await process.wait()


def listener_pem() -> str:
    """Return a new private key and its self-signed certificate."""
    key, now = Ed25519PrivateKey.generate(), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=second peer")
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).serial_number(1)
    builder = builder.not_valid_before(now).not_valid_after(now + timedelta(days=1))
    certificate = builder.public_key(key.public_key()).sign(key, None)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return (private + certificate.public_bytes(Encoding.PEM)).decode()
