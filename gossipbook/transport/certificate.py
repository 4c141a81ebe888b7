"""TLS contexts for links: a listener has a new self-signed certificate, and a dialler accepts any
certificate.

The certificate is generated at every start and never persisted. It identifies no peer; instead,
`handshake` binds the peers' own signatures to the certificate. Session tickets are disabled,
because a resumed session has no certificate to bind to.

OpenSSL reads keys only from files, so the key is briefly written to a file. On Linux that file is
in memory. Elsewhere it is a temporary file that only the current user can read.
"""

import os
import ssl
import tempfile
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

_LIFETIME = timedelta(days=3_650)


class ListenerContext(NamedTuple):
    """A listener's TLS context, and its certificate in DER encoding."""

    context: ssl.SSLContext
    certificate: bytes


def listener_context() -> ListenerContext:
    """Return a TLS 1.3 server context with a new key and self-signed certificate."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "gossipbook")])
    now = datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + _LIFETIME)
        .sign(key, hashes.SHA256())
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.num_tickets = 0
    _load(
        context,
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        + certificate.public_bytes(serialization.Encoding.PEM),
    )
    return ListenerContext(context, certificate.public_bytes(serialization.Encoding.DER))


def dialler_context() -> ssl.SSLContext:
    """Return a TLS 1.3 client context that accepts any certificate. The peer is authenticated
    afterwards, by `handshake`.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _load(context: ssl.SSLContext, pem: bytes) -> None:
    """Load key and certificate into the context, through an in-memory file if possible."""
    try:
        with os.fdopen(os.memfd_create("gossipbook"), "wb") as file:
            file.write(pem)
            file.flush()
            return context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    except AttributeError, OSError:  # not Linux, or no /proc
        pass
    descriptor, path = tempfile.mkstemp(prefix="gossipbook-")  # mode 0600
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(pem)
        context.load_cert_chain(path)
    finally:
        os.unlink(path)
