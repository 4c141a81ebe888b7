"""The folder in which `start` and `join` keep one member's files. It has the member's name."""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from gossipbook.errors import UsageError
from gossipbook.util.disk import sync_descriptor, sync_folder


@dataclass(frozen=True, slots=True)
class MemberFolder:
    """The paths of a member's files."""

    path: Path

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
    def port(self) -> Path:
        """The port that a founder's first start has chosen, at which the guests look for it."""
        return self.path / "port"

    @property
    def watermark(self) -> Path:
        return self.path / "watermark"

    @property
    def checkpoint(self) -> Path:
        """The inviter's checkpoint, until the guest has caught up from it."""
        return self.path / "checkpoint"

    def create(self) -> None:
        """Create the folder, private to this user and ignored by git, since it will hold a key."""
        self.path.mkdir(mode=0o700, exist_ok=True)
        (self.path / ".gitignore").write_text("*\n")

    def discard(self) -> None:
        """Remove a folder that holds at most a key that was never used."""
        for file in self.key, self.path / ".gitignore":
            file.unlink(missing_ok=True)
        with suppress(FileNotFoundError):
            self.path.rmdir()

    def require_unused(self, if_key_is_lost: str) -> None:
        """Raise UsageError if a folder without a key holds anything else."""
        if self.store.exists() or self.network.exists():
            raise UsageError(
                f"the key {self.key} is missing; restore it. If it is lost, {if_key_is_lost}"
            )
        if self.path.is_file() or any(file.name != ".gitignore" for file in self.path.glob("*")):
            raise UsageError(
                f"{self.path} exists, and is not a member's folder; run the command in another "
                "directory, or choose another name with --as"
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
