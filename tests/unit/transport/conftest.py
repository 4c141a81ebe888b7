"""Enables pytest's assertion rewriting in the transport conformance suite."""

import pytest

pytest.register_assert_rewrite("transport.suite")
