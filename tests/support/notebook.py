"""Runs notebook cells as ipykernel does: inside an asyncio loop, with top-level ``await``."""

import ast
from inspect import isawaitable
from typing import Any


async def run_cell(source: str, names: dict[str, Any]) -> Any:
    """Run a cell, and return the value of its last expression, which a notebook would display."""
    tree = ast.parse(source)
    last = tree.body.pop() if isinstance(tree.body[-1], ast.Expr) else None
    await _run(tree, "exec", names)
    return None if last is None else await _run(ast.Expression(last.value), "eval", names)


async def _run(tree: ast.Module | ast.Expression, mode: str, names: dict[str, Any]) -> Any:
    code = compile(tree, "cell", mode, flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    value = eval(code, names)
    return await value if isawaitable(value) else value
