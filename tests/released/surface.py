"""What programs of users rest on: public names, arguments, fields, methods, options of commands.

``surface`` describes it as JSON, one line a name, and ``broken`` says where a later version no
longer carries a program that was written for an earlier one. More may be offered at any time:
names, methods, arguments with a default, fields with a default at the end of a dataclass. What
users unpack (named tuples) or write themselves (protocols) may not grow, either.
"""

from __future__ import annotations

import ast
import inspect
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import is_dataclass
from importlib import import_module
from types import MethodType, ModuleType, UnionType
from typing import Any, Literal, NewType, Union, get_args, get_origin

import click

Description = dict[str, Any]
"""Of one name: what it ``is``, and as it applies, what it ``takes``, its ``fields`` in order, the
``bases`` that can be caught, the ``values`` that it can have, its ``abstract`` methods."""

MODULES = (
    "gossipbook",
    "gossipbook.errors",
    "gossipbook.market_data",
    "gossipbook.services.web",
    "gossipbook.sim",
    "gossipbook.sim.strategies",
    "gossipbook.storage.interface",
    "gossipbook.testing",
    "gossipbook.transport.interface",
)
BESIDES = (
    "gossipbook.aio.open_peer",
    "gossipbook.aio.Peer",
    "gossipbook.aio.Subscription",
    "gossipbook.services.health.problems",
    "gossipbook.services.health.warnings",
    "gossipbook.ledger.tree.LedgerBlock",
    "gossipbook.services.web.server.serve",
    "gossipbook.services.web.server.load_token",
    "gossipbook.services.metrics.serve",
    "gossipbook.services.lan.announce_and_find",
    "gossipbook.replica.stored.Write",
    "gossipbook.replica.stored.StoredState",
    "gossipbook.log.entry.Entry",
    "gossipbook.log.seal.Seal",
    "gossipbook.log.seal.Vote",
    "gossipbook.replica.checkpoint.Checkpoint",
    "gossipbook.replica.checkpoint.Vouched",
    "gossipbook.replica.listing.Listing",
    "gossipbook.replica.membership.Proposal",
    "gossipbook.replica.trade_sums.Forgotten",
    "gossipbook.book.events.CancellationReason",
    "gossipbook.book.events.OrderState",
    "gossipbook.book.events.RejectionReason",
    "gossipbook.gossip.interface.Absence",
    "gossipbook.gossip.interface.StallCause",
    "gossipbook.gossip.interface.WitnessProblem",
    "gossipbook.gossip.outbox.GossipStatistics",
    "gossipbook.histogram.Distribution",
    "gossipbook.sim.order_flow.OrderFlow",
    "gossipbook.sim.strategies.resolve",
    "gossipbook.transport.memory.NetworkCounters",
)
"""What users get in their hands from those modules, or find in the reference."""

MADE_FOR_USERS = (
    "gossipbook.Book",
    "gossipbook.Keypair",
    "gossipbook.MemoryTransport",
    "gossipbook.Peer",
    "gossipbook.Subscription",
    "gossipbook.aio.Peer",
    "gossipbook.aio.Subscription",
    "gossipbook.log.entry.Entry",
    "gossipbook.sim.SimulatedPeer",
    "gossipbook.testing.LiveCluster",
)
"""Users get these from functions; what makes them may take other arguments."""

TUNED = ("gossipbook.GossipConfig", "gossipbook.ReplicaSettings")
"""Defaults that may change: they trade bytes for time, and decide nothing."""

_SPECIAL = (
    *("__aenter__", "__aexit__", "__aiter__", "__anext__", "__call__"),
    *("__contains__", "__getitem__", "__iter__", "__len__"),
)

# ------------------------------------------------------------------ describing


def surface() -> dict[str, Description]:
    """Every public name, and every command."""
    names = dict[str, Description]()
    for module in MODULES:
        for name, value in _offered(import_module(module)):
            names |= _described(f"{module}.{name}", value)
    for path in BESIDES:
        module, _, name = path.rpartition(".")
        names |= _described(path, getattr(import_module(module), name))
    from gossipbook.cli.app import gossipbook
    from gossipbook.cli.prompt.commands import prompt

    names |= {f"$ gossipbook {name}": _command(of) for name, of in gossipbook.commands.items()}
    return names | {f"> {name}": _command(of) for name, of in prompt.commands.items()}


def _offered(module: ModuleType) -> Iterator[tuple[str, Any]]:
    """What a module lists as its own, or defines without an underscore."""
    names = getattr(module, "__all__", None)
    if names is None:
        names = []
        for node in ast.parse(inspect.getsource(module)).body:
            match node:
                case ast.ClassDef(name) | ast.FunctionDef(name) | ast.AsyncFunctionDef(name):
                    names.append(name)
                case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
                    names.append(name)
    return ((name, getattr(module, name)) for name in sorted(names) if not name.startswith("_"))


def _described(path: str, value: Any) -> dict[str, Description]:
    """A name, and what can be reached by it."""
    if isinstance(value, ModuleType):
        inner = [_described(f"{path}.{name}", item) for name, item in _offered(value)]
        return {path: {"is": "module"}} | {
            name: told for one in inner for name, told in one.items()
        }
    if isinstance(value, type):
        made = _class(value)
        if path in MADE_FOR_USERS:
            del made["takes"]
        members = sorted(_members(value, made).items())
        return {path: made} | {f"{path}.{name}": told for name, told in members}
    if isinstance(value, NewType):
        return {path: {"is": "type"}}
    if callable(value) and not _is_alias(value):
        return {path: _function(value)}
    if _is_alias(value):
        return {path: {"is": "type", "values": sorted(map(_type_name, get_args(value)))}}
    return {path: {"is": "value"}}


def _is_alias(value: Any) -> bool:
    return isinstance(value, UnionType) or get_origin(value) in (Union, Literal)


def _type_name(value: Any) -> str:
    return value.__name__ if isinstance(value, type) else str(value)


def _class(made: type) -> Description:
    """How to make one, what it can be caught as, what a pattern or an unpacking finds in it."""
    bases = [base.__name__ for base in made.__mro__[1:] if issubclass(base, Exception)]
    if bases:
        return {"is": "exception", "bases": bases}
    if getattr(made, "_is_protocol", False):
        return {"is": "protocol"}
    described: Description = {"is": "class", "takes": _arguments(made)}
    if fields := getattr(made, "_fields", None):
        described |= {"is": "named tuple", "fields": [*fields]}
    elif is_dataclass(made):
        matched: tuple[str, ...] = made.__match_args__  # type: ignore[attr-defined]
        described |= {"is": "dataclass", "fields": [*matched]}
    if abstract := getattr(made, "__abstractmethods__", None):
        described["abstract"] = sorted(abstract)
    return described


def _members(made: type, described: Description) -> dict[str, Description]:
    """Methods, properties and what ``__init__`` sets, also those of our own bases."""
    members = dict[str, Description]()
    for base in reversed(made.__mro__):
        if base.__module__.startswith("gossipbook"):
            attributes = [*_set_at_first(base), *inspect.get_annotations(base)]
            members |= {name: {"is": "attribute"} for name in attributes}
            members |= {name: _member(value) for name, value in vars(base).items()}
    return {
        name: told
        for name, told in members.items()
        if name not in described.get("fields", ())
        and (name in _SPECIAL or not name.startswith("_"))
    }


def _set_at_first(made: type) -> list[str]:
    """The public attributes that ``__init__`` gives an object."""
    if "__init__" not in vars(made) or hasattr(made, "__dataclass_fields__"):
        return []
    source = inspect.getsource(vars(made)["__init__"])
    return re.findall(r"^\s+self\.([a-z]\w*)(?:: [^=]+)? = ", source, re.MULTILINE)


def _member(value: Any) -> Description:
    if isinstance(value, staticmethod | classmethod):
        return _function(value.__func__) | {"is": "function of the class"}
    if inspect.isfunction(value):
        return _function(MethodType(value, object()))  # omits the receiver, whatever its name
    return {"is": "attribute"}  # also a property: both are read in one way


def _function(value: Any) -> Description:
    """The arguments, and whether the call is awaited, entered or iterated over."""
    inner = inspect.unwrap(value)
    kind = "function"
    if inner is not value and inspect.isasyncgenfunction(inner):
        kind = "async context manager"
    elif inner is not value and inspect.isgeneratorfunction(inner):
        kind = "context manager"
    elif inspect.iscoroutinefunction(inner) or inspect.iscoroutinefunction(value):
        kind = "async function"
    return {"is": kind, "takes": _arguments(value)}


def _arguments(value: Any) -> list[str]:
    """As they stand in a definition: ``["path", "*", "keep='recent'"]``."""
    try:
        parameters = inspect.signature(value).parameters.values()
    except ValueError:
        return []
    told, by_name = list[str](), False
    for one in parameters:
        if one.name in ("self", "cls"):
            continue
        if one.kind is one.KEYWORD_ONLY and not by_name:
            by_name = True
            told.append("*")
        by_name |= one.kind is one.VAR_POSITIONAL
        stars = {one.VAR_POSITIONAL: "*", one.VAR_KEYWORD: "**"}.get(one.kind, "")
        default = "" if one.default is one.empty else f"={_shown(one.default)}"
        told.append(f"{stars}{one.name}{default}")
    return told


def _shown(default: object) -> str:
    text = repr(default)
    return f"<{type(default).__name__}>" if " at 0x" in text else text


def _command(command: click.Command) -> Description:
    """Arguments by place, options by each of their names, with the values they can be given."""
    arguments, options = list[str](), dict[str, str]()
    for one in command.params:
        values = "|".join(one.type.choices) if isinstance(one.type, click.Choice) else "VALUE"
        if isinstance(one, click.Argument):
            text = values if "|" in values else (one.name or "").upper()
            text += "..." * (one.nargs != 1)
            arguments.append(text if one.required else f"[{text}]")
        elif isinstance(one, click.Option):
            given = "" if one.is_flag else " ".join([values] * one.nargs)
            for name in (*one.opts, *one.secondary_opts):
                options[name] = f"{given}{' (required)' * one.required}"
    return {"is": "command", "arguments": arguments, "options": options}


# ------------------------------------------------------------------ comparing


def broken(old: Mapping[str, Description], new: Mapping[str, Description]) -> list[str]:
    """What a program written for the old surface can stumble over, one line each."""
    lines = [f"{name} is gone" for name in old if name not in new]
    for name in old:
        if name in new:
            lines += [f"{name}: {what}" for what in _changes(name, old[name], new[name])]
    for name, told in new.items():
        if old.get(name.rpartition(".")[0], {}).get("is") == "protocol" and told != old.get(name):
            lines.append(f"{name}: users have written this protocol as it was, and nobody else may")
    return lines


def _changes(name: str, old: Description, new: Description) -> Iterator[str]:
    if old["is"] != new["is"]:
        yield f"it was {_a(old['is'])}, and is {_a(new['is'])}"
        return
    if old["is"] == "command":
        yield from _changed_command(old, new)
        return
    for part, what in (("bases", "is no longer a"), ("values", "can no longer be")):
        yield from (f"it {what} {one}" for one in old.get(part, ()) if one not in new[part])
    for one in new.get("abstract", ()):
        if one not in old.get("abstract", ()):
            yield f"users' subclasses have no {one}, which has to be there now"
    before, after = old.get("fields", []), new.get("fields", [])
    if old["is"] == "named tuple" and before != after:
        yield f"code unpacks it into {', '.join(before)}; its fields are {', '.join(after)}"
    elif before != after[: len(before)]:
        yield f"its fields were {', '.join(before)}, in this order; they are {', '.join(after)}"
    if "takes" in old:
        yield from _changed_arguments(old["takes"], new["takes"], tuned=name in TUNED)


def _changed_arguments(old: list[str], new: list[str], *, tuned: bool) -> Iterator[str]:
    """Where a call that was right is no longer, or means something else."""
    before, after = _read(old), _read(new)
    for name, (place, default) in before.items():
        if name not in after:
            yield f"the argument {name} is gone"
            continue
        place_now, default_now = after[name]
        if place is not None and place_now != place:
            yield f"the argument {name} was number {place + 1}, and is {place_now}"
        if default is not None and default_now is None:
            yield f"the argument {name} could be left out"
        elif default is not None and default_now != default and not tuned:
            yield f"without the argument {name} it was {default}, and is {default_now}"
    for name, (_, default) in after.items():
        if name not in before and default is None and not name.startswith("*"):
            yield f"the argument {name} is new and has no default"


def _read(arguments: list[str]) -> dict[str, tuple[int | None, str | None]]:
    """Place (None where it is given by name) and default of each argument."""
    read = dict[str, tuple[int | None, str | None]]()
    by_name = False
    for place, text in enumerate(arguments):
        name, has_default, default = text.partition("=")
        by_name |= name.startswith("*")
        if name != "*":
            read[name] = (None if by_name else place, default if has_default else None)
    return read


def _changed_command(old: Description, new: Description) -> Iterator[str]:
    before, after = old["arguments"], new["arguments"]
    if (
        len(before) > len(after)
        or not all(map(_still_takes, before, after))
        or any(not one.startswith("[") for one in after[len(before) :])
    ):
        yield f"its arguments were {' '.join(before)}, and are {' '.join(after)}"
    for option, values in old["options"].items():
        now = new["options"].get(option)
        if now is None:
            yield f"the option {option} is gone"
        elif not set(re.split(r"[| ]", values)) <= set(re.split(r"[| ]", now)):
            yield f"the option {option} took {values!r}, and takes {now!r}"
    for option, values in new["options"].items():
        if "(required)" in values and "(required)" not in old["options"].get(option, ""):
            yield f"the option {option} has to be given now"


def _still_takes(before: str, after: str) -> bool:
    """Whether an argument can be given every value that it could, or be left out if it could."""
    was, now = (set(argument.strip("[]").split("|")) for argument in (before, after))
    return was <= now and before.startswith("[") <= after.startswith("[")


def _a(kind: str) -> str:
    return f"an {kind}" if kind[0] in "aeiou" else f"a {kind}"


def one_line_each(described: Mapping[str, Any]) -> str:
    """JSON for people: a line for each name."""
    lines = [f" {json.dumps(name)}: {json.dumps(told)}" for name, told in described.items()]
    return "{\n" + ",\n".join(lines) + "\n}\n"
