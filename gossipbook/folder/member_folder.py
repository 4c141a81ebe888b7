"""The folder that holds one member's key, network file and store.

It is filled in place, since it may be a link or a mount point. Each file appears atomically, so an
interrupted first start can be completed by the next.
"""

import logging
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from gossipbook.errors import StoreError, UsageError
from gossipbook.genesis.member_names import name_key, normalized_name
from gossipbook.identity import Keypair
from gossipbook.storage.environment import explain
from gossipbook.storage.sqlite.files import absolute, lock, unlock
from gossipbook.util.disk import sync_descriptor, sync_folder

_BEFORE_KEY = (".gitignore", "me.db.lock", "me.key.new", "founding")
"""The files that a first start writes before the key."""

_OF_THE_SYSTEM = re.compile(
    r"lost\+found|\.(DS_Store|Trash.*|fseventsd|Spotlight-V100|snapshot)"
    r"|desktop\.ini|Thumbs\.db|System Volume Information|\$RECYCLE\.BIN"
)
"""What operating systems put into an empty folder or volume."""

_WINDOWS_DEVICE = re.compile(r"(con|prn|aux|nul|(com|lpt)[1-9])(\..*)?", re.IGNORECASE)

log = logging.getLogger("gossipbook.peer")


@dataclass(frozen=True, slots=True)
class MemberFolder:
    """The paths of a member's files."""

    path: Path

    @classmethod
    def find(cls, path: Path) -> "MemberFolder":
        """Return the folder that is named after its member. Names ignore case, so a member's folder
        in another spelling is preferred to a new one. Raises UsageError if there are several.
        """
        if os.path.exists(cls(path).key):
            return cls(path)
        alike = [
            other for other in path.parent.glob("*") if name_key(other.name) == name_key(path.name)
        ]
        used = sorted(other for other in alike if os.path.exists(cls(other).key))
        if len(used) > 1:
            raise UsageError(f"{path} could mean {used[0]} or {used[1]}; spell it like one of them")
        return cls(used[0] if used else path)

    @property
    def key(self) -> Path:
        return self.path / "me.key"

    @property
    def network(self) -> Path:
        """The network file. A guest has one only once it is admitted."""
        return self.path / "market.network"

    @property
    def store(self) -> Path:
        return self.path / "me.db"

    @property
    def founding(self) -> Path:
        """An empty file that exists until a founder's folder is complete."""
        return self.path / "founding"

    @property
    def address(self) -> Path:
        """The address of a founder's latest start, at which the guests look for it."""
        return self.path / "address"

    @property
    def guest_address(self) -> Path:
        """The address at which a guest last listened by default."""
        return self.path / "guest-address"

    @property
    def port(self) -> Path:
        """What release 0.5 wrote in place of ``address``: the port that it had chosen."""
        return self.path / "port"

    @property
    def watermark(self) -> Path:
        return self.path / "watermark"

    @property
    def checkpoint(self) -> Path:
        """The inviter's checkpoint, until the guest has caught up from it."""
        return self.path / "checkpoint"

    def member_name(self, given: str | None) -> str:
        """Return a new member's name, by default the folder's. Raises UsageError."""
        if given is not None:
            return normalized_name(given)
        try:
            return normalized_name(self.path.name)
        except UsageError as error:
            raise UsageError(f"{error}. It is the folder's name; pass another as name=") from None

    @contextmanager
    def preparing(self, *, if_key_is_lost: str) -> Iterator[None]:
        """Create the folder if necessary, and lock it against other peers. If the block leaves it
        without a key, remove what was created. Raises UsageError and StoreError.
        """
        with self.explaining_errors():
            existed = self.path.exists()
            if not self.key.exists():
                self._require_unused(if_key_is_lost)
                self._create()
            lock_file = lock(absolute(self.store))
            try:
                yield
            finally:
                unlock(lock_file)
                if not self.key.exists():
                    for name in _BEFORE_KEY:
                        (self.path / name).unlink(missing_ok=True)
                    if not existed:
                        self.path.rmdir()

    @contextmanager
    def explaining_errors(self) -> Iterator[None]:
        """Convert the errors of the operating system into StoreError."""
        try:
            yield
        except OSError as error:
            raise StoreError(f"the folder {self.path} cannot be used: {explain(error)}") from error

    def load_or_create_key(self) -> Keypair:
        """Return the member's key. Call it inside ``preparing``."""
        if not self.key.exists():
            new = self.path / "me.key.new"
            new.unlink(missing_ok=True)
            Keypair.generate().save(new)
            if os.name == "posix" and new.stat().st_mode & 0o077:
                raise UsageError(
                    f"the file system of {self.path} ignores permissions, so others could read "
                    "your key; use a folder on another disk"
                )
            new.replace(self.key)
            sync_folder(self.path)
        return Keypair.load(self.key)

    def _require_unused(self, if_key_is_lost: str) -> None:
        """Raise UsageError unless this path, which has no key, can become a member's folder."""
        path = self.path
        if sys.platform == "win32" and _WINDOWS_DEVICE.fullmatch(path.name):
            raise UsageError(f"Windows reserves the name {path.name} for a device; choose another")
        if path.is_symlink() and not path.exists():
            raise UsageError(
                f"{path} is a link to {path.readlink()}, which does not exist; mount or create that"
            )
        if self.store.exists() or self.network.exists():
            raise UsageError(
                f"the key {self.key} is missing; restore it. If it is lost, {if_key_is_lost}"
            )
        others = {file.name for file in path.glob("*")}.difference(_BEFORE_KEY)
        if path.is_file() or not all(map(_OF_THE_SYSTEM.fullmatch, others)):
            raise UsageError(
                f"{path} exists, and is not a member's folder; use another name or directory"
            )

    def _create(self) -> None:
        """Create the folder, private to this user and ignored by git, since it will hold a key."""
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        sync_folder(self.path.parent)
        (self.path / ".gitignore").write_text("*\n")
        try:
            self.path.chmod(0o700)
        except OSError as error:  # a mounted volume may belong to another user
            log.warning(
                "others may be able to read the store in %s, whose permissions cannot be changed "
                "(%s); use a folder that you own",
                self.path,
                error.strerror,
            )


def write_atomically(path: Path, text: str) -> None:
    """Replace a file, so that a crash leaves either the old or the whole new text."""
    temporary = path.with_name(f"{path.name}.new")
    with open(temporary, "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        sync_descriptor(file.fileno())
    os.replace(temporary, path)
    sync_folder(path.parent)
