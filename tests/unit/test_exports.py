"""What a release's top-level packages exported is still there."""

from __future__ import annotations

import ast
import tarfile
from importlib import import_module
from pathlib import Path

import pytest

ARCHIVES = Path(__file__).parents[1] / "integration" / "released"


def exports(release):
    with tarfile.open(ARCHIVES / f"{release}.tar.xz") as archive:
        for member in archive:
            parts = Path(member.name).parts
            if len(parts) == 3 and parts[2] == "__init__.py":
                for node in ast.parse(archive.extractfile(member).read()).body:
                    if isinstance(node, ast.Assign) and getattr(node.targets[0], "id", "") == "__all__":
                        yield from ((f"l2sync.{parts[1]}", name) for name in ast.literal_eval(node.value))


@pytest.mark.slow
@pytest.mark.parametrize("release", ["e8db0998"])
def test_each_exported_name_is_still_importable(release):
    names = list(exports(release))
    assert len(names) > 100
    assert [f"{package}.{name}" for package, name in names if not hasattr(import_module(package), name)] == []
