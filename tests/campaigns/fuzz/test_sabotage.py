"""Each bug of ``sabotage.py`` makes its fuzz target fail."""

import re

import pytest
from campaigns.fuzz.sabotage import DECODERS, PROTOCOL
from campaigns.fuzz.seeds import seeds
from campaigns.fuzz.targets import TARGETS
from support.edits import plant
from support.repetition import release_except


@pytest.mark.long
@pytest.mark.parametrize("name", release_except(PROTOCOL, "signatures are not checked"))
def test_protocol_target_detects_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug, pattern = PROTOCOL[name]
    plant(bug, monkeypatch)
    others = set()  # a bug may break further rules, and an earlier seed may show only those
    for script in sorted(seeds("protocol"), key=len):
        if failed := failure("protocol", script):
            if re.search(pattern, str(failed)):
                return
            others.add(str(failed))
    pytest.fail(f"no seed fails with {pattern!r}; other failures: {others}")


@pytest.mark.parametrize("name", DECODERS)
def test_decoder_target_detects_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    target, data, bug, pattern = DECODERS[name]
    assert failure(target, data) is None, "the input must pass without the bug"
    plant(bug, monkeypatch)
    detected = failure(target, data)
    assert detected is not None, "the bug was not detected"
    assert re.search(pattern, f"{type(detected).__name__} {detected}"), detected


def failure(target: str, data: bytes) -> Exception | None:
    """Return the error that the target raises for ``data``, or None."""
    try:
        TARGETS[target].run(data)
    except Exception as error:
        return error
    return None
