"""Makes the many tiny studies of these tests start faster."""

from zipfile import ZIP_STORED

import pytest


@pytest.fixture(autouse=True)
def uncompressed_archives(monkeypatch: pytest.MonkeyPatch) -> None:
    """Spare each study the 0.4 s of compressing the package. Those in a subprocess still do it."""
    monkeypatch.setattr("gossipbook.experiments.archive.ZIP_DEFLATED", ZIP_STORED)
