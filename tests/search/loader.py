"""Imports the product with a planted bug, or with branch counters."""

from __future__ import annotations

import ast
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType

from .plants import Plant

ROOT = Path(__file__).parents[2]
MEASURED = ("l2sync/store/", "l2sync/node/", "l2sync/agent/scheduler/", "l2sync/agent/runtime/")
_TAKEN = "_branches_taken_"


class Loader:
    """An import hook. It must be installed before the first import of the product."""

    def __init__(self, plant: Plant | None, measure: bool) -> None:
        self.branches: list[str] = []
        """Each branch as "FILE:LINE ARM"."""
        self.taken: list[int] = []
        """1 for each branch that was taken. The interpreter stores into a list faster than into any buffer."""
        self._edits = plant.edits if plant else ()
        self._measured = MEASURED if measure else ()

    def install(self) -> None:
        assert "l2sync" not in sys.modules
        sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name.startswith("l2sync.") else None
        if spec is None or spec.origin is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        file = Path(spec.origin).relative_to(ROOT).as_posix()
        if file.startswith(self._measured) or any(edit.file == file for edit in self._edits):
            spec.loader = _Rewritten(self, name, spec.origin)
        return spec

    def compile(self, origin: str) -> CodeType:
        file, source = Path(origin).relative_to(ROOT).as_posix(), Path(origin).read_text()
        for edit in self._edits:
            if edit.file == file:
                source = edit.apply(source)
        tree = ast.parse(source)
        if file.startswith(self._measured):
            self._count_branches(file, tree)
        return compile(tree, origin, "exec", dont_inherit=True)

    def _count_branches(self, file: str, tree: ast.Module) -> None:
        """Begin each arm of each branching statement in a function with ``taken[N] = 1``."""
        functions = (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef))
        for node in dict.fromkeys(node for function in functions for node in ast.walk(function)):
            if isinstance(node, ast.If | ast.For | ast.While | ast.ExceptHandler | ast.match_case):
                place = node.pattern if isinstance(node, ast.match_case) else node
                self._count(node.body, place, f"{file}:{place.lineno} entered")
            if isinstance(node, ast.If | ast.For | ast.While) and not _is_endless(node):
                self._count(node.orelse, node, f"{file}:{node.lineno} passed")

    def _count(self, arm: list[ast.stmt], place: ast.AST, name: str) -> None:
        slot = ast.Subscript(ast.Name(_TAKEN, ast.Load()), ast.Constant(len(self.branches)), ast.Store())
        arm.insert(0, ast.fix_missing_locations(ast.copy_location(ast.Assign([slot], ast.Constant(1)), place)))
        self.branches.append(name)
        self.taken.append(0)


def _is_endless(node: ast.stmt) -> bool:
    return isinstance(node, ast.While) and isinstance(node.test, ast.Constant)


class _Rewritten(SourceFileLoader):
    def __init__(self, loader: Loader, name: str, origin: str) -> None:
        super().__init__(name, origin)
        self._loader = loader

    def exec_module(self, module: ModuleType) -> None:
        vars(module)[_TAKEN] = self._loader.taken
        exec(self._loader.compile(self.path), vars(module))
