"""Control characters are escaped on the standard streams, however they are written."""

import io
import sys

import click
import pytest

from gossipbook.util.terminal import escape_controls, escaping_output, unescaped


def test_control_characters_are_escaped():
    controls = "\x00\x07\x08\r\x1b\x7f\x9b\u061c\u200f\u2028\u202e\u2066"
    assert escape_controls(controls) == r"\x00\x07\x08\r\x1b\x7f\x9b\u061c\u200f\u2028\u202e\u2066"


def test_text_and_line_breaks_are_unchanged():
    text = "\ufeffBörse\tשוק\u00a0👩\u200d🌾\r\n\\n\n"
    assert escape_controls(text) == text


@pytest.mark.parametrize("name", ["stdout", "stderr"])
@pytest.mark.parametrize("encoding", ["utf-8", "ascii"])
def test_only_the_unescaped_stream_passes_control_sequences(name, encoding, monkeypatch):
    stream = io.TextIOWrapper(io.BytesIO(), encoding, write_through=True)
    monkeypatch.setattr(sys, name, stream)
    with escaping_output():
        escaping = getattr(sys, name)
        print("\x1b]a", file=escaping)
        click.echo("\x1b]b", err=name == "stderr")
        escaping.writelines(["\x1b]c\udc9b"])
        unescaped(escaping).write("\x1b[0m")
    assert getattr(sys, name) is stream
    assert stream.buffer.getvalue() == b"\\x1b]a\n\\x1b]b\n\\x1b]c\\udc9b\x1b[0m"


@pytest.mark.parametrize(
    ("chosen", "expected"), [("", "José 李".encode()), ("cp1252", b"Jos\xe9 \\u674e")]
)
def test_redirected_output_is_utf_8_on_windows_by_default(chosen, expected, monkeypatch):
    stream = io.TextIOWrapper(io.BytesIO(), "cp1252", write_through=True)
    monkeypatch.setattr(sys, "stdout", stream)
    monkeypatch.setattr(sys, "platform", "win32")
    monkeypatch.setenv("PYTHONIOENCODING", chosen)
    with escaping_output():
        sys.stdout.write("José 李")
    assert stream.buffer.getvalue() == expected
