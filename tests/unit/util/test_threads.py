"""The package's blocking calls do not wait for a place among the program's threads."""

import ast
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio
import trio.testing
from support.scenario import GENESIS
from support.trio_peers import keypair
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.transport import tcp
from gossipbook.util.threads import in_thread

PACKAGE = Path(gb.__file__).parent


@contextmanager
def busy_threads():
    """Take every place of trio's default limiter, as a program's workers can."""
    limiter = trio.to_thread.current_default_thread_limiter()
    for worker in range(limiter.total_tokens):
        limiter.acquire_on_behalf_of_nowait(worker)
    with trio.fail_after(20):
        yield


@real_time
async def test_call_runs_in_a_thread_while_the_programs_threads_are_busy():
    with busy_threads():
        assert await in_thread(threading.get_ident) != threading.get_ident()


@real_time
async def test_host_name_is_resolved_while_the_programs_threads_are_busy():
    with busy_threads():
        assert ("127.0.0.1", 7) in [found[4] for found in await tcp.resolve("localhost", 7)]


@pytest.mark.long
@real_time
@pytest.mark.parametrize("name", ["metrics", "web"])
async def test_service_starts_and_stops_while_the_programs_threads_are_busy(name):
    service = pytest.importorskip(f"gossipbook.services.{name}")
    with busy_threads():
        async with gb.open_peer(GENESIS, keypair(1)) as peer, service.serve(peer, "127.0.0.1", 0):
            pass


def test_virtual_time_uses_a_thread_only_for_a_call_that_needs_the_event_loop():
    async def main():
        assert await in_thread(threading.get_ident) == threading.get_ident()
        assert await in_thread(threading.get_ident, needs_event_loop=True) != threading.get_ident()

    # No deadline is set, since the clock would jump to it while the thread runs.
    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


def test_no_module_uses_the_default_limiter():
    sources = {path: path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py")}
    has_limiter = {
        (path.name, node.lineno): any(keyword.arg == "limiter" for keyword in node.keywords)
        for path, source in sources.items()
        if "to_thread" in source
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("to_thread.run_sync")
    }
    assert has_limiter and all(has_limiter.values()), has_limiter
