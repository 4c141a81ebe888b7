"""Documentation tests: code examples run, links resolve, and the reference lists every public name.

A page's Python blocks are written to one file, at the line numbers that they have in the page, so a
failure reports the page's own line. pytest imports that file and then runs the tests in it. A block
marked ``text`` is the expected output of the code above it.
"""

import importlib
import importlib.util
import inspect
import re
from pathlib import Path

import pytest
from support.programs import run_python
from support.repetition import release_except

import gossipbook as gb

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = sorted(
    page.relative_to(DOCS).as_posix()
    for page in DOCS.rglob("*.md")
    if "_build" not in page.relative_to(DOCS).parts
)
PAGES_WITH_CODE = [page for page in PAGES if "```python\n" in (DOCS / page).read_text()]
SLOW_PAGES = ("guides/protocols.md",)
PAGES_RUN_IN_CI = [page for page in PAGES_WITH_CODE if page not in SLOW_PAGES]
SCRIPTS = ["guides/protocols.md"]
"""The pages whose code runs as a script. A study's processes would import a module again."""
PAGES_OUTSIDE_DOCS = [
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "bench/README.md",
    "bench/measurements.md",
    "examples/README.md",
    "tests/README.md",
]
ALL_PAGES = [*(f"docs/{page}" for page in PAGES), *PAGES_OUTSIDE_DOCS]

NOTHING_COLLECTED = 5
"""pytest's exit status for a file that imports successfully and contains no tests."""


@pytest.mark.long
@pytest.mark.parametrize("page", release_except(PAGES_WITH_CODE, *PAGES_RUN_IN_CI))
def test_page_code_runs_and_prints_documented_output(page: str, tmp_path: Path) -> None:
    file = tmp_path / f"test_{Path(page).stem}.py"
    file.write_text(code_of(page))
    options = ["-q", "-s", "-W", "error", "-p", "no:cacheprovider"]
    command = ["-W", "error"] if page in SCRIPTS else ["-m", "pytest", *options]
    done = run_python(*command, file.name, cwd=tmp_path)
    tests = re.findall(r"^(?:async )?def test_|^Test\w+ = ", code_of(page), re.MULTILINE)
    status = 0 if tests or page in SCRIPTS else NOTHING_COLLECTED
    assert done.returncode == status, done.stdout + done.stderr
    assert not tests or f"{len(tests)} passed" in done.stdout, done.stdout
    offset = 0
    for expected in blocks_of(page, "text"):
        found = done.stdout.find(expected, offset)
        assert found >= 0, f"{page} documents this output:\n{expected}\nactual:\n{done.stdout}"
        offset = found + len(expected)


@pytest.mark.long
@pytest.mark.release
def test_protocol_guides_property_test_finds_the_bug_and_passes_its_mend(tmp_path: Path) -> None:
    code = code_of("guides/protocols.md").partition("for protocol in Lazy")[0]
    code = code.replace("max_examples=30", "max_examples=10, derandomize=True")
    script = """
check(Reminding)
try:
    check(Lazy)
except gb.NotConverged as error:
    print(*error.__notes__)
"""
    (tmp_path / "guide.py").write_text(code + script)
    done = run_python("guide.py", cwd=tmp_path)
    assert re.search(r"Begin\(fault=(Crash|Partition)", done.stdout), done.stdout + done.stderr


@pytest.mark.parametrize("page", ALL_PAGES)
def test_links_resolve_to_existing_files_and_headings(page: str) -> None:
    source = ROOT / page
    broken = []
    for target, anchor in re.findall(r"\]\(([^)#\s]*)(?:#([^)\s]*))?\)", source.read_text()):
        if "://" in target:
            continue
        file = source.parent / target if target else source
        if not file.exists():
            broken.append(target)
        elif anchor and anchor not in anchors_of(file.read_text()):
            broken.append(f"{target}#{anchor}")
    assert not broken, f"{page} has broken links: {', '.join(broken)}"


def test_pages_and_headings_that_the_source_cites_exist() -> None:
    source = "".join(file.read_text() for file in (ROOT / "gossipbook").rglob("*.py"))
    cited = set(re.findall(r"docs/([\w/]+\.md)(?:#([\w-]+))?", source))
    assert ("operations/recovery.md", "") in cited
    for page, anchor in sorted(cited):
        assert page in PAGES
        assert not anchor or anchor in anchors_of(text_of(page)), f"{page}#{anchor}"


def test_paths_that_the_architecture_names_exist() -> None:
    text = text_of("design/architecture.md") + text_of("design/changing_rules.md")
    paths = set(re.findall(r"`([\w/]+(?:/|\.(?:pyi?|md|js|html|pml|toml)))`", text))
    assert {"book/order_types.py", "market_data/", "docs/reference/wire.md"} <= paths
    folders = ROOT / "gossipbook", ROOT
    assert {path for path in paths if not any((at / path).exists() for at in folders)} == set()


@pytest.mark.parametrize(
    "module",
    [
        "gossipbook",
        "gossipbook.sim",
        "gossipbook.sim.strategies",
        "gossipbook.testing",
        "gossipbook.experiments",
    ],
)
def test_reference_lists_every_public_name(module: str) -> None:
    listed = names_in_the_reference()
    public = importlib.import_module(module)
    missing = [
        name
        for name in public.__all__
        if f"{module}.{name}" not in listed and not is_listed_elsewhere(public, name, listed)
    ]
    assert not missing, f"docs/reference/ does not list {', '.join(missing)} of {module}"


def test_reference_lists_every_member_of_a_peer() -> None:
    listed = names_in_the_reference()
    members = [name for name in dir(gb.Peer) if not name.startswith("_")]
    assert [name for name in members if f"gossipbook.Peer.{name}" not in listed] == []


@pytest.mark.long
def test_generated_reference_is_up_to_date() -> None:
    done = run_python(DOCS / "write_reference.py", "--check")
    assert done.returncode == 0, done.stdout + done.stderr


def test_generated_reference_keeps_the_caveats_after_a_first_sentence() -> None:
    page = " ".join(text_of("reference/peers.md").split())
    assert re.search(r"`busted_trades: int` [^`]*subscri", page)
    assert " ".join(gb.Peer.wait_until_final.__doc__.replace("``", "`").split()) in page


def test_generated_reference_gives_callables_a_heading_and_a_wrapped_signature() -> None:
    page = text_of("reference/peers.md")
    assert {"open_peer", "peersubmit", "keypairgenerate"} <= anchors_of(page)
    signature = re.search(r"(?s)\nasync with open_peer\(\n(.*?)\n\) -> Peer\n", page)[1]
    parameters = re.findall(r"^    (\w+): .*,$", signature, re.MULTILINE)
    assert parameters == list(inspect.signature(gb.open_peer).parameters)


@pytest.mark.parametrize("page", [page for page in PAGES if page.startswith("reference/")])
def test_generated_heading_takes_no_anchor_from_a_later_section(page: str) -> None:
    generated: set[str] = set()
    for heading in re.findall(r"^#+ .+$", text_of(page), re.MULTILINE):
        if heading.endswith("`"):
            generated |= anchors_of(heading)
        else:
            assert not anchors_of(heading) & generated, heading


@pytest.mark.parametrize("name", ["adversaries", "checkers"])
def test_public_names_of_simulator_modules_in_the_reference_have_docstrings(name: str) -> None:
    assert f"gossipbook.sim.{name}" in names_in_the_reference()
    module = importlib.import_module(f"gossipbook.sim.{name}")
    public = [
        member
        for member_name, member in vars(module).items()
        if (inspect.isclass(member) or inspect.isfunction(member))
        and member.__module__ == module.__name__
        and not member_name.startswith("_")
    ]
    assert public
    assert [member.__name__ for member in public if not member.__doc__] == []


@pytest.mark.long
@pytest.mark.release
def test_site_builds_without_warnings(tmp_path: Path) -> None:
    for needed in ("sphinx", "myst_parser", "furo"):
        if importlib.util.find_spec(needed) is None:
            pytest.skip(f"{needed} is not installed; `make docs` installs it")
    site, trees = tmp_path / "html", tmp_path / "trees"
    options = ["-W", "--keep-going", "-q", "-d", trees]
    done = run_python("-m", "sphinx", *options, DOCS, site, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    peers = (site / "reference/peers.html").read_text()
    assert 'id="gossipbook.open_peer"' in peers
    assert 'id="gossipbook.Peer.submit"' in peers
    # Types in signatures link to their reference entry, whichever module defines them.
    assert 'href="orders.html#gossipbook.Genesis"' in peers
    assert 'href="peers.html#gossipbook.PeerId"' in (site / "reference/events.html").read_text()


# -------------------------------------------------------------------- helpers


def text_of(page: str) -> str:
    return (DOCS / page).read_text()


def blocks_of(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", text_of(page), re.DOTALL | re.MULTILINE)


def code_of(page: str) -> str:
    """Return the page's Python blocks, with every other line of the page left empty."""
    lines = []
    inside = False
    for line in text_of(page).splitlines():
        if line.startswith("```"):
            inside = line == "```python"
            line = ""
        lines.append(line if inside else "")
    return "\n".join(lines) + "\n"


def anchors_of(text: str) -> set[str]:
    """Return the anchors that GitHub and MyST generate for the headings."""
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def names_in_the_reference() -> set[str]:
    """Return the qualified names that the directives in ``docs/reference`` list."""
    names = set()
    for page in PAGES:
        module = ""
        for directive, name in re.findall(r"^\.\. ([\w:]+):: (\S+)$", text_of(page), re.MULTILINE):
            if directive == "currentmodule":
                module = name
            elif directive.startswith(("auto", "py:")):
                names.add(name if name.startswith("gossipbook") else f"{module}.{name}")
    return names


def is_listed_elsewhere(module: object, name: str, listed: set[str]) -> bool:
    """Return whether the name is an alias of a listed object, such as ``sim.Link``."""
    return any(
        getattr(module, name) is getattr(importlib.import_module(home), name, None)
        and f"{home}.{name}" in listed
        for home in ("gossipbook", "gossipbook.sim", "gossipbook.sim.strategies")
    )


def test_reference_shows_no_context_manager_as_awaitable() -> None:
    for page in (DOCS / "reference").glob("*.md"):
        assert not re.findall(r"\nawait (\w+)\([^`]*-> AsyncIterator", page.read_text()), page.name
