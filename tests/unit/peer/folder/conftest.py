import pytest


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch, short_recovery_wait):
    monkeypatch.chdir(tmp_path)
