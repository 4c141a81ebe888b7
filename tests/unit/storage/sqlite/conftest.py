"""Keeps the files of these tests in memory, where fsync is free."""

import pytest
from support.store_files import folder_in_memory


@pytest.fixture
def tmp_path():
    with folder_in_memory() as folder:
        yield folder
