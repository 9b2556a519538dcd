"""Rules for the code that neither ruff nor import-linter sees."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PRIVATE = re.compile(r"""setattr\([^"'\n]+["']_[a-zA-Z]""")
TESTS = re.compile(r"^\s*(from|import) tests\b(?!\.rig\b)")


def lines_like(pattern: re.Pattern[str], folder: str) -> list[str]:
    return [
        f"{file.relative_to(ROOT)}:{number}"
        for file in sorted((ROOT / folder).rglob("*.py"))
        for number, line in enumerate(file.read_text().splitlines(), 1)
        if pattern.search(line)
    ]


def test_no_test_replaces_a_private_name() -> None:
    """ruff sees a private attribute (SLF001), but not one that is named in a string."""
    assert lines_like(PRIVATE, "tests") == []


def test_no_tool_needs_the_tests() -> None:
    """What both need is in tests/rig. Only the generators print what the tests assert."""
    others = [line for line in lines_like(TESTS, "tools") if not line.startswith("tools/generators/")]
    assert others == lines_like(re.compile(r"^\s*(from|import) tests\b"), "l2sync") == []


def test_no_message_takes_an_exception_for_false() -> None:
    """An exception is true also if its message is empty. `reason_of` gives a text in any case."""
    assert lines_like(re.compile(r"\{(error|exc) or "), "l2sync") == []


def does_nothing(value: ast.expr | None) -> bool:
    """Whether an expression is a function that only returns a constant, an empty container or its argument."""
    if isinstance(value, ast.Lambda):
        arguments = [one.arg for one in value.args.args]
        return isinstance(value.body, ast.Constant) or ast.unparse(value.body) in ("()", "[]", "{}", *arguments)
    return isinstance(value, ast.Name) and value.id in ("bool", "dict", "list", "set", "tuple")


def silent_defaults(source: str) -> Iterator[str]:
    """The parameters, fields and constructors' attributes that are a callback which does nothing, unless replaced."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            given = node.args
            positional = zip(reversed(given.posonlyargs + given.args), reversed(given.defaults), strict=False)
            defaults = (*positional, *zip(given.kwonlyargs, given.kw_defaults, strict=True))
            yield from (argument.arg for argument, default in defaults if does_nothing(default))
        if isinstance(node, ast.ClassDef) or (isinstance(node, ast.FunctionDef) and node.name == "__init__"):
            for line in node.body:
                if isinstance(line, ast.Assign | ast.AnnAssign):
                    values = line.value.values if isinstance(line.value, ast.BoolOp) else [line.value]
                    if any(map(does_nothing, values)):
                        target = line.targets[0] if isinstance(line, ast.Assign) else line.target
                        yield ast.unparse(target).removeprefix("self.")


SILENT_DEFAULTS = {
    "l2sync/link/multi.py: changed": "l2sync.link.MultiLink was released with it optional",
    "l2sync/link/multi.py: prove": "l2sync.link.MultiLink was released without it; all frames then go by all ports",
    "l2sync/modtree/trust.py: kept": "l2sync.modtree.refusal was released with it optional",
    "l2sync/store/watch/choice.py: refused": "l2sync.store.open_watcher was released with it optional",
    "l2sync/store/watch/watcher.py: ignored": "l2sync.store.Watcher was released with it optional",
}
"""The exceptions, each with its reason."""


@pytest.mark.parametrize(
    "source",
    [
        "def f(a, done=lambda: None): ...",
        "async def f(*, done=lambda name, value: value): ...",
        "class C:\n def __init__(self): self.done: Callable[[], list] = list",
        "class C:\n def __init__(self, done): self.done = done or (lambda: False)",
        "class C:\n done: Callable[[], tuple] = lambda: ()",
    ],
)
def test_each_form_of_a_silent_default_is_found(source: str) -> None:
    assert [*silent_defaults(source)] == ["done"]


def test_no_callback_defaults_to_doing_nothing() -> None:
    """Whoever forgets to pass it would get no error. Make it a required argument of the constructor.

    An observer that is created after its subject calls a `subscribe` method. A stale exception fails, too.
    """
    found = [
        f"{file.relative_to(ROOT)}: {name}"
        for file in sorted((ROOT / "l2sync").rglob("*.py"))
        for name in silent_defaults(file.read_text())
    ]
    assert sorted(found) == sorted(SILENT_DEFAULTS)
