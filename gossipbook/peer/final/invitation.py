"""An invitation as people pass it on: ``HOST:PORT/CODE``.

The code is base32 for the first bytes of the inviter's key (the pin), followed by the secret.
"""

import re
import shlex
from base64 import b32decode, b32encode
from contextlib import suppress
from dataclasses import dataclass, field
from unicodedata import category

from gossipbook.errors import UsageError
from gossipbook.transport.address import PIN_BYTES, HostPort, parse
from gossipbook.transport.join_frames import SECRET_BYTES
from gossipbook.transport.local_hosts import lan_host

CODE_LENGTH = (PIN_BYTES + SECRET_BYTES) * 8 // 5
ANY_NAME = "NAME"
"""The placeholder in a printed command, for the guest to replace."""

_PUNCTUATION = " .,;!?'\"`*<>()‘’‚“”„«»。"
_BEFORE_ADDRESS = rf"(?i)^(.*gossipbook join ?)?(https?://|[{_PUNCTUATION}])*"
"""Not compiled here, since every peer loads this module, and few read an invitation."""
_LOOK_ALIKES = str.maketrans("018", "olb")  # base32 lacks these digits, so they are misreadings


@dataclass(frozen=True, slots=True)
class Invitation:
    """What a guest needs to find, verify and convince the inviter."""

    address: HostPort
    pin: bytes
    secret: bytes = field(repr=False)

    def text(self) -> str:
        return f"{self.address}/{b32encode(self.pin + self.secret).decode().lower()}"

    def command(self, name: str | None) -> str:
        """Return the shell command with which a guest joins."""
        text = self.text()
        quoted = text if shlex.quote(text) == text else f'"{text}"'  # cmd.exe knows only these
        return f"gossipbook join {quoted} --as {name or ANY_NAME}"

    @classmethod
    def parse(cls, text: str) -> Invitation:
        """Parse the result of ``text`` or ``command``, as it is pasted from a mail or chat. Raises
        UsageError, whose message omits the secret.
        """
        if not isinstance(text, str):
            raise UsageError(
                f"an invitation is a string, HOST:PORT/CODE; got {type(text).__name__}"
            )
        address, slash, code = _without_strays(text).rpartition("/")
        code = code.replace(" ", "")
        if not slash or len(code) != CODE_LENGTH or "/" in address:
            raise UsageError(
                f"the invitation is incomplete: it must be HOST:PORT, a slash and {CODE_LENGTH} "
                "characters; copy it again"
            )
        try:
            data = b32decode(code.translate(_LOOK_ALIKES), casefold=True)
        except ValueError:
            data = b""
        if len(data) != PIN_BYTES + SECRET_BYTES:
            raise UsageError(
                "the invitation is mistyped: after the slash come only letters and the digits 2 to "
                "7; copy it again"
            )
        with suppress(UsageError):
            return cls(parse(address.strip()), data[:PIN_BYTES], data[PIN_BYTES:])
        raise UsageError(
            "the invitation must begin with HOST:PORT; copy it again, and nothing else"
        )


def address_for_guests(advertised: HostPort) -> HostPort:
    """Return the advertised address, with this machine's LAN address in place of a wildcard."""
    host = lan_host() if advertised.is_wildcard else advertised.host
    if host is None:
        raise UsageError(
            "this machine has no default route, so the address that guests should dial is unknown; "
            'listen at a specific address, or pass advertise="HOST:PORT"'
        )
    return HostPort(host, advertised.port)


def _without_strays(text: str) -> str:
    """Remove invisible characters, line breaks, and the punctuation or command around the text."""
    visible = "".join(character for character in text if category(character) != "Cf")
    line = "".join(part.strip().lstrip("> ") for part in visible.splitlines())
    spaced = " ".join(line.split()).partition(" --as ")[0]
    return re.sub(_BEFORE_ADDRESS, "", spaced).rstrip(f"{_PUNCTUATION}/")


def lost_key_request(name: str) -> str:
    """Return how a witness invites a member's new key, at the prompt and in Python."""
    return f"`invite {name} lost-key` (Peer.invite(name={name!r}, lost_key=True))"
