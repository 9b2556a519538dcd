"""A tree's warnings name the lines of its ignore files that were probably meant otherwise."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.rig.replica import Replica


def write(file: Path, text: str) -> None:
    file.parent.mkdir(exist_ok=True)
    file.write_text(text)
    file.chmod(0o644)


def test_a_line_is_named_until_it_is_corrected(replica: Callable[..., Replica]) -> None:
    a = replica("a")
    write(top := a.root / ".l2syncignore", "*.log\n./media/\n")
    write(nested := a.root / "shop/.l2syncignore", f"{a.root}/shop/cache/\n")
    for _ in range(2):
        a.scan()
        of_top, of_nested = a.store.warnings
        assert of_top.startswith(".l2syncignore, line 2: './media/' ") and of_top.endswith("write '/media/'")
        assert of_nested.startswith("shop/.l2syncignore, line 1: ") and of_nested.endswith("write '/cache/'")
        a.reopen()
    write(top, "/media/\n")
    nested.unlink()
    a.scan()
    assert a.store.warnings == ()


def test_the_trees_path_is_no_mistake_if_the_tree_contains_it(replica: Callable[..., Replica]) -> None:
    a = replica("a")
    Path(f"{a.root}{a.root}").mkdir(parents=True)
    write(a.root / ".l2syncignore", f"{a.root}/cache/\n")
    a.reopen()
    a.scan()
    assert a.store.warnings == ()
