"""Enables pytest's assertion rewriting in the store conformance suite."""

import pytest

pytest.register_assert_rewrite("storage.suite")
