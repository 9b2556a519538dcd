"""What a release's top-level packages exported is still there, and takes the same arguments. Nothing is added."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LIST_EXPORTS = """
import importlib, inspect, json, pathlib
found = {}
for file in pathlib.Path("l2sync").glob("*/__init__.py"):
    package = importlib.import_module(f"l2sync.{file.parent.name}")
    for name in getattr(package, "__all__", ()):
        value = getattr(package, name)
        members = [one for one in dir(value) if one[0] != "_"] if inspect.isclass(value) else []
        for key, one in [(name, value), *((f"{name}.{one}", getattr(value, one, None)) for one in members)]:
            try:
                parameters = inspect.signature(one).parameters.values()
            except (TypeError, ValueError):
                parameters = ()
            found[f"{package.__name__}.{key}"] = [
                (p.name, p.default is not p.empty or p.kind in (p.VAR_POSITIONAL, p.VAR_KEYWORD)) for p in parameters
            ]
print(json.dumps(found))
"""


def exports(checkout):
    """Each exported name and public member, with its parameters: their names, and whether they are optional."""
    twins = {**os.environ, "L2SYNC_DATA_PATH": "python"}  # compiled functions have no signatures
    return json.loads(subprocess.check_output([sys.executable, "-c", LIST_EXPORTS], cwd=checkout, env=twins))


def accepts(new, old):
    same = [name for name, _ in new[: len(old)]] == [name for name, _ in old]
    still_optional = all(now >= before for (_, now), (_, before) in zip(new, old, strict=False))
    return same and still_optional and all(optional for _, optional in new[len(old) :])


@pytest.mark.slow
@pytest.mark.parametrize("release", ["e8db0998", "dc18690b"])
def test_exports_of_a_release_keep_working(tmp_path, release):
    with tarfile.open(ROOT / f"tests/integration/released/{release}.tar.xz") as archive:
        for member in archive:
            if member.isfile():
                (tmp_path / member.name).parent.mkdir(parents=True, exist_ok=True)
                (tmp_path / member.name).write_bytes(archive.extractfile(member).read())
    old, new = exports(tmp_path), exports(ROOT)
    assert "l2sync.store.TreeStore.take_up" in old
    assert ("l2sync.store.TreeStore.reconfigure" in old) == (release == "dc18690b"), "the release's own code was read"
    assert [name for name in old if name not in new or not accepts(new[name], old[name])] == []
    if release == "dc18690b":
        assert sorted(new.keys() - old.keys()) == [], "an exported name has to stay, so new ones stay in deeper modules"
