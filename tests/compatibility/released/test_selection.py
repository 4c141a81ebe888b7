"""The frozen data has every version of each format, and CI opens one file of each."""

import gzip
import re
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.released.selection import HERE, IN_CI, is_in_ci
from compatibility.released.stores import RELEASES
from support.changelog import CHANGELOG

from gossipbook.storage.sqlite.schema import OLDEST_VERSION

FILES = [path for release in RELEASES for path in release.rglob("*") if path.is_file()]


def test_newest_release_of_the_changelog_is_frozen() -> None:
    """The heading of the current version gains its commit before its data can be frozen."""
    commits = re.findall(r"(?m)^## .*commit (\w+)\)", CHANGELOG.read_text())
    assert PREVIOUS_RELEASE in commits[:2]
    frozen = {release.name for release in RELEASES}
    assert set(commits[commits.index(PREVIOUS_RELEASE) :]) <= frozen


def test_each_pattern_selects_a_file() -> None:
    for release, patterns in IN_CI.items():
        assert all(any((HERE / release).glob(pattern)) for pattern in patterns), release


@pytest.mark.long
def test_ci_opens_each_format_of_each_kind_of_file() -> None:
    opened = formats_in(filter(is_in_ci, FILES))
    assert formats_in(FILES) - opened == set(), "add a release that has these to IN_CI"
    for kind, oldest in ("db", OLDEST_VERSION), ("tape", 2), ("network", 1):
        versions = sorted(version for other, version in opened if other == kind and version)
        assert versions == [*range(oldest, versions[-1] + 1)], kind


def formats_in(files: Iterable[Path]) -> set[tuple[str, int]]:
    """Return each kind of file, which is its suffix, with each of its versions."""
    return {
        (re.match(r"[a-z]*", name.rpartition(".")[2])[0], version_of(content))
        for file in files
        for name, content in contents_of(file)
    }


def contents_of(file: Path) -> Iterator[tuple[str, bytes]]:
    if file.name.endswith(".tar.gz"):
        with tarfile.open(file) as archive:
            for member in filter(tarfile.TarInfo.isfile, archive):
                yield Path(member.name).name, archive.extractfile(member).read()
    elif file.suffix == ".gz":
        yield file.stem, gzip.decompress(file.read_bytes())
    else:
        yield file.name, file.read_bytes()


def version_of(content: bytes) -> int:
    """Return the version in a file's header, or 0 if it has none."""
    if content.startswith(b"SQLite"):
        return int.from_bytes(content[60:64], "big")
    head = re.search(rb"gossipbook [a-z]+ (\d)", content[:300])
    return int(head[1]) if head else 0
