"""TLS contexts: a listener's certificate is always new, and its key leaves no file behind."""

import os
import ssl
import tempfile
from pathlib import Path

import pytest

from gossipbook.transport.certificate import dialler_context, listener_context


def without_files_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)


@pytest.mark.skipif(not hasattr(os, "memfd_create"), reason="this system has no files in memory")
def test_listener_needs_no_temporary_folder_with_memfd(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", "/nowhere")
    assert listener_context().certificate != listener_context().certificate


def test_listener_has_new_certificate_and_leaves_no_key_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    without_files_in_memory(monkeypatch)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    modes = []
    load = ssl.SSLContext.load_cert_chain

    def recording(context: ssl.SSLContext, path: str) -> None:
        modes.append(Path(path).stat().st_mode & 0o777)
        load(context, path)

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", recording)
    certificates = {listener_context().certificate for _ in range(2)}
    assert len(certificates) == 2
    assert modes == [0o600, 0o600]
    assert list(tmp_path.iterdir()) == []


def test_key_file_is_deleted_when_openssl_rejects_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    without_files_in_memory(monkeypatch)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    def failing(context: ssl.SSLContext, path: str) -> None:
        raise ssl.SSLError("no")

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", failing)
    with pytest.raises(ssl.SSLError):
        listener_context()
    assert list(tmp_path.iterdir()) == []


def test_both_contexts_require_tls_1_3() -> None:
    for context in (listener_context().context, dialler_context()):
        assert context.minimum_version == ssl.TLSVersion.TLSv1_3


def test_listener_issues_no_session_tickets() -> None:
    assert listener_context().context.num_tickets == 0
