"""Text files are read within limits, also from pipes, and decoded in chunks."""

import bz2
import gzip
import io
import lzma
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.util import text
from gossipbook.util.text import decode_lines, decode_text, read_limited


class Endless(io.RawIOBase):
    """A pipe that repeats some bytes, and counts how many were read."""

    def __init__(self, unit, descriptor):
        self.unit, self.descriptor, self.count = unit, descriptor, 0

    def fileno(self):
        return self.descriptor

    def read(self, size):
        self.count += size
        assert self.count < 100 << 20, "the reader does not stop"
        return self.unit * (size // len(self.unit))


@pytest.mark.parametrize(
    ("unit", "message", "read_mib"),
    [
        (b"\0", "binary data", 1),
        (b"y\n", "limit of 1,000 lines", 1),
        (b"y\r", "limit of 1,000 lines", 1),
        (b"y", "limit of 3,000,000 bytes", 3),
    ],
)
def test_endless_input_is_refused_at_the_limit(unit, message, read_mib, monkeypatch):
    with open(os.devnull, "rb") as null:
        pipe = Endless(unit, null.fileno())
        monkeypatch.setattr(text, "open", lambda *_: pipe, raising=False)
        with pytest.raises(gb.UsageError, match=message):
            read_limited("pipe", max_bytes=3_000_000, max_lines=1_000)
    assert pipe.count == read_mib << 20


def test_file_at_its_limits_is_read(tmp_path):
    (path := tmp_path / "file").write_bytes(b"a\r\nb\r\n")
    assert read_limited(path, max_bytes=6, max_lines=2) == b"a\r\nb\r\n"
    for max_bytes, max_lines in ((5, 2), (6, 1)):
        with pytest.raises(gb.UsageError, match="exceeds the limit"):
            read_limited(path, max_bytes=max_bytes, max_lines=max_lines)


@pytest.mark.parametrize(("module", "kind"), [(gzip, "gzip"), (bz2, "bzip2"), (lzma, "xz")])
def test_compressed_file_is_refused_by_its_kind(module, kind, tmp_path):
    (path := tmp_path / "file").write_bytes(module.compress(b"side,price,quantity"))
    with pytest.raises(gb.UsageError, match=f"{kind} file; give an uncompressed"):
        read_limited(path, max_bytes=1_000, max_lines=10)


@given(st.text("a\r\nö€😀"), st.sampled_from(["utf-8", "utf-8-sig", "utf-16"]), st.integers(1, 5))
def test_chunk_boundaries_do_not_affect_decoding(content, encoding, size):
    expected = content.replace("\r\n", "\n").replace("\r", "\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(text, "CHUNK_BYTES", size)
        assert decode_text(content.encode(encoding)) == expected
        assert list(decode_lines(content.encode(encoding))) == expected.split("\n")
        if encoding != "utf-16":
            data = content.encode(encoding)
            with pytest.raises(gb.UsageError, match=f"byte {len(data) + 1}, 0xe9,"):
                decode_text(data + b"\xe9abc")


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf_16_is_read_by_its_mark_and_refused_if_cut_off(encoding, tmp_path):
    (path := tmp_path / "file").write_bytes("\ufeffJosé,山田\r\n".encode(encoding))
    data = read_limited(path, max_bytes=100, max_lines=10)
    assert decode_text(data) == "José,山田\n"
    with pytest.raises(gb.UsageError, match=rf"byte 19, 0x.., is not valid {encoding.upper()};"):
        decode_text(data[:-1])


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
def test_other_wide_encoding_is_refused_with_the_cause(encoding, tmp_path):
    (path := tmp_path / "file").write_bytes("side,price".encode(encoding))
    with pytest.raises(gb.UsageError, match="another encoding than UTF-8"):
        read_limited(path, max_bytes=100, max_lines=10)
    for load in (gb.Genesis.load, gb.Keypair.load):
        with pytest.raises(gb.UsageError, match="another encoding than UTF-8"):
            load(path)


@pytest.mark.long
def test_very_long_line_is_refused():
    with pytest.raises(gb.UsageError, match="line 2 exceeds the limit of 16,777,216 characters"):
        list(decode_lines(b"a\n" + b"b" * ((16 << 20) + 1)))
