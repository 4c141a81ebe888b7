"""The manual's commands parse, and its Python fragments pass the type checker.

A block marked ``python`` is a program, which test_docs.py or test_readme.py runs. One marked ``py``
is a fragment. In a command, ``...`` stands for omitted arguments, and inline code may omit them
too. Values that only a running peer could judge, such as a member's name, are not checked.
"""

import ast
import re
import shlex
import textwrap
import tomllib
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

import click
import pytest
from hypothesis import Phase, settings
from support.programs import ROOT, run_python

import gossipbook as gb
from gossipbook import aio, testing
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt.arguments import as_options, join_times
from gossipbook.cli.prompt.commands import prompt
from gossipbook.errors import UsageError
from gossipbook.experiments import command_line, scenario
from gossipbook.experiments.set_option import with_set_options

README = ROOT / "README.md"
MANUAL = sorted(
    page
    for folder in ("", "guides", "operations")
    for page in (ROOT / "docs" / folder).glob("*.md")
)
PAGES = [README, *MANUAL]

FENCED = re.compile(r"^```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
INDENTED = re.compile(r"(?<=\n\n)(?:    .*\n+)+")
PROMPT = re.compile(r"[A-Z-]*> ")

OTHER_CODE = {"async", "await", "chmod", "journalctl", "kill", "mkdir", "pgrep", "pytest", "ss"}
OTHER_CODE |= {"pyinstaller", "systemctl", "taskkill", "timedatectl", "touch", "ulimit"}
OTHER_CODE |= {"GET", "no", "peer"}  # HTTP, and the output `no links` and `peer N: `
"""The first words of inline phrases that are not our commands. Any other phrase must parse."""

FRAGMENT_NAMES = (
    "import asyncio, trio, gossipbook as gb; from gossipbook import aio, testing; "
    "peer: {peer}; update: gb.Update; cluster: testing.LiveCluster"
)
"""What a fragment may use without defining it. It is one line, to preserve line numbers."""

NORMAL_IN_A_FRAGMENT = re.compile(r"outside (async )?function|\[no-untyped-def\]")


def test_advised_phases_of_hypothesis_skip_only_the_shrinking() -> None:
    """With fewer phases, Hypothesis silently skips each ``@example`` and stored failure."""
    files = [*PAGES, *(ROOT / "docs/reference").glob("*.md"), *(ROOT / "examples").rglob("*.py")]
    pattern = re.compile(r"\bphases=([^`\n]+?)(?:`|\)$|, \w+=)", re.MULTILINE)
    advice = [text for file in files for text in pattern.findall(file.read_text("utf-8"))]
    assert advice
    for text in advice:
        advised = settings(phases=eval(text, {"Phase": Phase}))
        assert set(Phase) - set(advised.phases) <= {Phase.shrink, Phase.explain}, text


@pytest.mark.long
def test_fragments_pass_the_type_checker(tmp_path: Path) -> None:
    for page in PAGES:
        text = page.read_text()
        code = FRAGMENT_NAMES.format(peer="aio.Peer" if page.stem == "asyncio" else "gb.Peer")
        for block in FENCED.finditer(text):
            if block[1] == "py":
                code += "\n" * (text.count("\n", 0, block.start(2)) - code.count("\n")) + block[2]
        (tmp_path / f"{page.stem}_md.py").write_text(code)
    # With the project's own options, mypy reuses the cache of `make check`.
    done = run_python("-m", "mypy", tmp_path, "examples/study/ideas.py", cwd=ROOT)
    assert "source files" in done.stdout, done.stdout + done.stderr
    errors = [line for line in done.stdout.splitlines() if ": error: " in line]
    assert all(map(NORMAL_IN_A_FRAGMENT.search, errors)), done.stdout


@pytest.mark.long
def test_attributes_in_inline_code_exist() -> None:
    owners = {"gb": gb, "aio": aio, "testing": testing, "cluster": testing.LiveCluster}
    known = {name: dir(owner) for name, owner in owners.items()}
    known["peer"] = [*dir(gb.Peer), *dir(aio.Peer), "address", "damage"]
    for page in PAGES:
        code = " ".join(re.findall(r"`([^`]+)`", FENCED.sub("", page.read_text())))
        for owner, name in re.findall(rf"\b({'|'.join(known)})\.(\w+)", code):
            assert name in known[owner], f"{page.name}: {owner}.{name}"


def test_python_is_only_in_blocks_that_are_checked() -> None:
    for page in PAGES:
        text = page.read_text()
        blocks = [code for kind, code in FENCED.findall(text) if kind not in ("python", "py")]
        blocks += INDENTED.findall(FENCED.sub("", text))
        assert not list(filter(is_python, blocks)), f"mark these blocks of {page.name} as `py`"


@pytest.mark.long
@pytest.mark.usefixtures("syntax_only")
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_commands_parse(page: Path) -> None:
    assert not list(invalid_commands(page.read_text()))


@pytest.mark.long
@pytest.mark.usefixtures("syntax_only")
@pytest.mark.parametrize(
    "text",
    [
        "`gossipbook strat`",
        "`gossipbook ask me.db helth`",
        "`--re-join`",
        "`demo --procesess 3`",
        "`admitt KEY`",
        "`wait caughtup`",
        "`make dmeo`",
        '`pip install ".[cli,wbe]"`',
        "`python -m bench run convergense`",
        "`python -m bench run spread --set gossip.fan_out=3`",
        "```sh\npython -m gossipbook.experiments rows flood.toml --tsv\n```",
        "    ann$ gossipbook last-word ann.db",
        "    gossipbook peer ... \\\n        --keep everything",
        "    gossipbook peer ... <<'END'\n    buy 1\n    END",
        "    TEA> list TEA tik 1",
    ],
)
def test_invalid_command_is_detected(text: str) -> None:
    assert len(list(invalid_commands(f"Run:\n\n{text}\n"))) == 1


@pytest.fixture
def syntax_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the parsers from opening files, and from asking a peer for markets, orders and keys."""
    for kind in (click.Path, click.File):
        monkeypatch.setattr(kind, "convert", lambda self, value, *_: Path(value))
    for command in prompt.commands.values():
        for parameter in command.params:
            monkeypatch.setattr(parameter, "callback", None)


def invalid_commands(text: str) -> Iterator[str]:
    for line, is_complete in commands_in(text):
        try:
            parse(line)
        except (click.UsageError, UsageError, AssertionError, SystemExit) as error:
            reason = error.__context__ or error  # `gossipbook peer` rewords its errors
            is_partial = isinstance(reason, click.MissingParameter | click.BadOptionUsage)
            if is_complete or not is_partial:
                yield f"{line}: {error}"


def commands_in(text: str) -> Iterator[tuple[str, bool]]:
    """Yield each line of code that may be a command, and whether it must have all arguments."""
    prose = FENCED.sub("", text)
    blocks = [code for kind, code in FENCED.findall(text) if kind in ("", "sh", "console")]
    for block in blocks + INDENTED.findall(prose):
        shell, _, script = block.replace("\\\n", "").partition("<<'END'\n")
        for line in shell.splitlines():
            yield line.strip(), "..." not in line.split()
        for line in script.partition("END")[0].strip().splitlines():
            yield f"> {line}", True
    for code in re.findall(r"`([^`]+)`", prose):
        verb, _, rest = " ".join(code.split()).partition(" ")
        if verb in gossipbook.commands and "--" in rest:
            verb = f"gossipbook {verb}"
        elif verb.isalpha() or verb in prompt.commands:
            is_other = verb in OTHER_CODE | {"gossipbook", "make", "pip", "python", "sudo"}
            if rest and not is_other and not rest.startswith("="):
                verb = f"> {verb}"
        yield f"{verb} {rest}".strip(), False


def parse(line: str) -> None:
    """Pass a line to the parser of its program, if that is one of ours. Nothing is executed."""
    if " CMD [" in line:  # a Dockerfile
        parse(shlex.join(ast.literal_eval(line.partition(" CMD ")[2])))
    elif PROMPT.match(line):
        parse_in(prompt, as_options(join_times(line.split()[1:])))
    elif found := re.search(r"python -m (?:bench|gossipbook\.experiments)(.*)", line):
        options = command_line.parser().parse_args(words_of(found[1]))
        if options.act is command_line.run and not options.scenario.endswith(".toml"):
            with_set_options(scenario.load(options.scenario), options.set)
    elif found := re.search(r"pip install .*\[(.*)\]", line):
        project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
        assert {*found[1].split(",")} <= {*project["optional-dependencies"]}
    elif found := re.search(r"\bgossipbook (\w.*)", line):
        words = words_of(found[1].replace("--as NAME", "--as bob"))
        parse_in(gossipbook, words)
        if words[0] == "ask" and words[2:]:
            parse("> " + " ".join(words[2:]))
    elif line.startswith("make "):
        for target in words_of(line)[1:]:
            is_variable = "=" in target
            assert is_variable or f"\n{target}:" in (ROOT / "Makefile").read_text()
    elif line.startswith("--"):
        assert line.split()[0] in all_options()


def parse_in(group: click.Group, words: list[str]) -> None:
    parent = click.Context(group, **group.context_settings)
    name, command, arguments = group.resolve_command(parent, words)
    command.make_context(name, arguments, parent)


def words_of(line: str) -> list[str]:
    words = takewhile(lambda word: word != ">", shlex.split(line, comments=True))
    return [word for word in words if word != "..."]


def all_options() -> set[str]:
    commands = [gossipbook, *gossipbook.commands.values()]
    options = {name for command in commands for option in command.params for name in option.opts}
    return options | {*re.findall(r"--[\w-]+", command_line.parser().format_help())}


def is_python(block: str) -> bool:
    try:
        nodes = ast.walk(ast.parse(textwrap.dedent(block)))
    except SyntaxError:
        return False
    return any(isinstance(node, ast.Call | ast.FunctionDef | ast.alias) for node in nodes)
