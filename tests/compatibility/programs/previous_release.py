"""The previous release's programs, the tests that it had for them, and their upgrade steps.

After a release, empty ``STEPS`` and ``MOVED``, and update ``PROGRAMS``.
"""

from pathlib import PurePath
from typing import NamedTuple


class Step(NamedTuple):
    """The edit of one program that an upgrade step of the changelog asks of its user."""

    file: str
    """A path in the release. If the step changes an output, it can also be the test that has it."""
    old: str
    """The text to replace, wherever it occurs in the file."""
    new: str
    quote: str
    """The words of the changelog's newest section that ask for this edit."""


STEPS: list[Step] = []

MOVED: dict[str, str] = {}
"""Replacements in the release's tests, for the internal names and test helpers that have moved
since. They never apply to a program, and must not change what a test expects.
"""


class Program(NamedTuple):
    """Files of the release, and those of its tests that run them and check their results."""

    name: str
    files: tuple[str, ...]
    """Glob patterns."""
    module: str
    """The path of the tests' file, below ``tests/``."""
    tests: tuple[str, ...]
    has_soak_tests: bool = False
    """Whether the release marks one of these tests ``soak``."""

    @property
    def node_ids(self) -> list[str]:
        return [f"tests/{self.module}::{test}" for test in self.tests]

    def has(self, file: str) -> bool:
        """Return whether a path in the release is one of its files, or that of its tests."""
        patterns = *self.files, f"tests/{self.module}"
        return any(PurePath("/", file).match(f"/{pattern}") for pattern in patterns)


def page(name: str) -> Program:
    test = f"test_page_code_runs_and_prints_documented_output[{name}]"
    return Program(name, (f"docs/{name}",), "project/test_docs.py", (test,))


def script(name: str) -> Program:
    return example(name, "project/test_examples.py", f"test_example_prints_expected_output[{name}]")


def example(files: str, module: str, *tests: str, has_soak_tests: bool = False) -> Program:
    return Program(files, (f"examples/{files}",), module, tests, has_soak_tests)


PROGRAMS = [
    Program(
        "README.md",
        ("README.md",),
        "project/test_readme.py",
        (
            "test_commands_work_as_pasted_in_a_fresh_checkout",
            "test_app_trades_once_despite_a_lost_store_and_kills_during_its_recovery",
        ),
    ),
    page("tutorial.md"),
    page("final_trades.md"),
    page("guides/asyncio.md"),
    page("guides/bots.md"),
    page("guides/equal_peers.md"),
    page("guides/fleet.md"),
    page("guides/hosting.md"),
    page("guides/ledger.md"),
    page("guides/markets.md"),
    page("guides/protocols.md"),
    page("guides/testing.md"),
    page("reference/orders.md"),
    page("reference/testing.md"),
    Program(
        "fragments",
        ("docs/*.md", "docs/guides/*.md", "docs/operations/*.md", "examples/study/ideas.py"),
        "project/test_manual.py",
        ("test_fragments_pass_the_type_checker",),
    ),
    Program(
        "hosts",
        ("docs/guides/markets.md", "examples/contest/*"),
        "project/test_taught_hosts.py",
        (
            "test_loop_of_rounds_goes_on_after_a_restart",
            "test_guest_buys_once_although_it_joins_twice_and_ask_halts",
            "test_host_of_the_contest_invites_closes_and_bills",
        ),
    ),
    Program(
        "bots",
        ("docs/guides/bots.md", "examples/settlement.py"),
        "project/test_taught_bots.py",
        (
            "test_guide_records_each_fill_once_across_a_restart",
            "test_bookkeeper_outlasts_a_gap_in_the_ledger",
            "test_equivalents_of_ccxt_run",
        ),
    ),
    script("beside_asyncio.py"),
    script("candle_chart.py"),
    script("classroom_auction.py"),
    script("club_season.py"),
    script("healed_partition.py"),
    script("live_ladder.py"),
    script("market_maker.py"),
    script("own_invariant.py"),
    script("position_keeper.py"),
    script("settlement.py"),
    script("signal_trader.py"),
    script("three_processes.py"),
    script("two_peers.py"),
    example(
        "notebook.ipynb",
        "project/test_examples.py",
        "test_notebook_cells_run_in_order_and_display_the_market",
    ),
    example(
        "fastapi_app.py",
        "project/test_examples.py",
        "test_web_service_places_orders_and_returns_the_book",
    ),
    Program(
        "typed_market.py",
        ("examples/typed_market.py", "docs/final_trades.md", "docs/guides/equal_peers.md"),
        "project/test_typed_market.py",
        (
            "test_guide_prints_the_example",
            "test_prompts_answer_as_the_guide_shows",
            "test_terminals_show_the_guides_trade_cancel_and_rollback",
        ),
    ),
    Program(
        "guides/witnesses.md",
        ("docs/guides/equal_peers.md", "docs/guides/witnesses.md"),
        "project/test_typed_market.py",
        ("test_adding_a_witness_keeps_trades_positions_and_books",),
    ),
    Program(
        "own_database.py",
        ("examples/own_database.py", "examples/typed_market.py"),
        "project/test_own_database.py",
        (
            "test_table_follows_rollbacks_while_running_and_while_stopped",
            "test_restart_drops_trades_that_the_peer_has_rolled_back_unseen",
            "test_reader_that_has_lagged_subscribes_again",
            "test_lost_store_does_not_empty_the_table",
        ),
    ),
    example(
        "plain_market.py",
        "project/test_plain_market.py",
        "test_market_keeps_all_orders_while_its_first_peers_leave_and_new_ones_join",
    ),
    Program(
        "four_witnesses.py",
        ("examples/four_witnesses.py", "docs/guides/witnesses.md"),
        "project/test_four_witnesses.py",
        ("test_five_peers_end_with_one_root_after_the_first_was_killed",),
    ),
    example(
        "contest/*",
        "project/test_contest.py",
        "test_bills_equal_the_ledger_after_a_bot_and_the_host_were_killed",
    ),
    example("final_bot/*", "project/test_final_bot.py", "test_example_passes"),
    example(
        "fleet/*",
        "project/test_fleet.py",
        "test_both_sides_start_a_job_for_each_trade",
        "test_property_test_passes",
    ),
    example(
        "protocols/*",
        "project/test_protocols.py",
        "test_few_peers_agree_with_the_model",
        "test_flood_has_maelstroms_published_figures",
        "test_batches_meet_the_challenge_and_survive_a_partition",
        "test_protocol_delivers_by_itself_and_converges_through_faults",
    ),
    example(
        "protocols/compare.py",
        "project/test_protocols.py",
        "test_comparison_prints_a_line_for_each_protocol",
    ),
    Program(
        "study/study.py",
        ("examples/study/study.py", "docs/guides/experiments.md"),
        "project/test_study.py",
        ("test_installed_study_has_the_same_results_when_resumed_and_on_dask",),
    ),
    example(
        "study/rumours.*",
        "project/test_published_results.py",
        "test_blind_push_follows_the_residue_law",
    ),
    example(
        "zero_intelligence/*traders.py",
        "project/test_zero_intelligence.py",
        "test_property_holds_through_a_long_fault",
    ),
    example(
        "zero_intelligence/*",
        "project/test_study.py",
        "test_installed_traders_are_measured_without_hypothesis",
        "test_installed_traders_join_a_market_and_trade_until_it_closes",
    ),
    example(
        "web/client.*",
        "unit/services/web/test_api.py",
        "test_example_clients_place_an_order_and_follow_it",
        "test_curl_places_an_order_and_follows_the_market",
    ),
    example(
        "web/market_maker/*",
        "unit/services/web/test_market_maker.py",
        "test_bot_starts_from_the_peers_position_and_rejects_mismatched_state_files",
        "test_bot_stops_buying_at_its_position_limit",
    ),
]

IN_CI = "hosts", "bots", "two_peers.py"
"""The names of the programs that CI runs. The release check runs all others."""
