"""A user can't keep `init` from noting a root by moving it away for a moment (decision 155)."""

import pytest

from l2sync.agent.intended_roots import save_intended_roots
from l2sync.agent.tree_state import IntendedRoot


@pytest.mark.parametrize("at_first", ["directory", "file", "missing"])
def test_a_root_that_is_away_is_noted(tmp_path, at_first):
    root = tmp_path / "www"
    if at_first != "missing":
        root.mkdir() if at_first == "directory" else root.touch()
    intended = IntendedRoot(str(root))
    if root.exists():
        root.rename(tmp_path / "away")
    save_intended_roots(tmp_path / "l2sync.toml", {str(root): intended}, is_new=True)
    assert str(root) in (tmp_path / "l2sync.toml.roots").read_text()
    assert intended.identity().inode == ((tmp_path / "away").stat().st_ino if at_first == "directory" else 0)
