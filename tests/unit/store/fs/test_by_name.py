"""Which modules may change what stands at a name: each call is listed with the reason why it may be made there."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import l2sync.store
from l2sync.store.staging import swap

ATTRIBUTES = {"chown", "fchown", "lchown", "chmod", "fchmod", "lchmod", "utime", "setxattr", "removexattr"}
NAMES = {
    "rename", "renames", "replace", "link", "symlink", "mkdir", "makedirs", "mknod", "mkfifo", "unlink", "remove",
    "rmdir", "removedirs", "rename_beneath", "renameat2", "rmtree", "move", "copy", "copy2", "copyfile", "copytree",
    "rename_files", "take_files", "write_files", "copymode", "copystat", "symlink_to", "hardlink_to", "touch",
}  # fmt: skip
OWNERS = ("os", "shutil", "libc")
"""Calls of these, and of bare names, are watched; of what can be no string and no structure, all calls are."""
PATHS = {"chmod", "lchmod", "symlink_to", "hardlink_to", "rmdir", "unlink", "mkdir"}

ATTRIBUTES_IN = {
    "file_handle": ATTRIBUTES,  # on descriptors, and on /proc/self/fd/N
    "xattrs": {"setxattr", "removexattr"},  # the same; and to try out what is kept, on the private directory, open
    "timestamp_granularity": {"utime"},  # to measure it, on the private directory, open
    "marks": {"fchmod"},  # our own area, open
    "lease_probe": {"fchown"},  # its own empty scratch file, open
    "timestamp_range": {"utime"},  # to try out what is kept, on the private directory, open
    "marker": {"utime", "removexattr"},  # the root, open: the private directory is made in it; that, open
}
NAMES_IN = {
    "openat": {"renameat2", "rename_beneath", "link", "unlink"},  # is rename_beneath
    "file_handle": {"link", "symlink", "mkdir", "mknod"},  # fresh, in an area of our own; a link of what is held open
    "swap": {"rename_beneath", "unlink", "rmdir", "link", "mkdir"},  # moves, then judges what it has moved
    "transit": {"mkdir", "rmdir", "unlink", "rmtree", "rename_beneath"},  # a random name, judged when open; and in it
    "copy": {"mkdir", "mknod", "symlink", "unlink", "rmdir", "rmtree"},  # in our own area; removes what it has copied
    "new_files": {"rename_files"},  # from our own area, to free names only
    "new_directories": {"rename_beneath", "rename", "link"},  # the same; and within our own area
    "directory_move": {"rename_beneath"},  # to a free name, where it gives no right; judged before and after
    "old_files": {"take_files"},  # as swap
    "expendable": {"rmdir"},  # in directories whose owner could remove it himself
    "directories": {"rmdir"},  # takes what is empty only
    "upgrade_from_030": {"rename_beneath", "link", "unlink", "rmdir"},  # in private directories; an annex, when open
    "deferred_free": {"unlink"},  # what placing has judged, in our own area
    "quarantine": {"rename_beneath"},  # an administrator's: all that stands there, whatever it is
    "aside": {"rename_beneath", "mkdir", "rmdir"},  # within the private directory, or out of a transit directory
    "copy_area": {"rename_beneath", "mkdir"},  # from our own area, to free names only; folders in the copy area
    "hidden_directories": {"rename_beneath", "rmtree"},  # in our own area, under a name that no exchange has used
    "lease_probe": {"unlink"},  # a random name that it has just made
    # The rest is in the private directory, where nobody else has names.
    "staging": {"mkdir", "unlink", "rmdir", "rename"},
    "staged_directories": {"mkdir", "rmtree"},
    "late_writers": {"rename_beneath"},
    "pending_io": {"write_files"},
    "copy_placement": {"rename_beneath", "rmdir"},
    "spare_files": {"rename", "unlink"},
    "sweep": {"unlink"},
    "retired_files": {"rename", "mkdir", "unlink"},
    "ballast": {"unlink"},
    "mounted_files": {"rename_beneath", "rmtree"},
    "former_markers": {"unlink"},
    "kept_chunks": {"unlink"},
    "content_sources": {"unlink"},
    "ancestor_records": {"link", "unlink"},
    "versions": {"rename_beneath", "mkdir", "unlink", "rmdir"},
    "reusable_staging": {"unlink", "rmtree"},
    "mounts": {"rmtree"},
    "marker": {"rename", "mkdir", "unlink", "rename_beneath"},  # that directory itself is put back, and judged before
    "reclaim": {"mkdir", "rename_beneath"},  # after it is seized
    "root_guard": {"unlink"},
    "tree_root": {"unlink"},
    # The state directory, outside of all trees.
    "database": {"mkdir"},
    "preview_scan": {"copyfile"},  # of the index, into a directory of its own
    "owner_switch": {"replace", "unlink"},
    "damage": {"replace", "unlink"},
}


def calls(source: Path) -> Iterator[tuple[str, ast.Call]]:
    """Every watched call in a file."""
    for node in ast.walk(ast.parse(source.read_text())):
        if not isinstance(node, ast.Call):
            continue
        if isinstance(node.func, ast.Name) and node.func.id in ATTRIBUTES | NAMES - {
            "remove",
            "replace",
            "copy",
            "move",
        }:
            yield node.func.id, node
        elif isinstance(node.func, ast.Attribute):
            of = node.func.value.id if isinstance(node.func.value, ast.Name) else ""
            called = node.func.attr
            if (of in OWNERS and called in ATTRIBUTES | NAMES) or (called in PATHS and of not in OWNERS):
                yield called, node


MODULES = sorted(Path(l2sync.store.__file__).parent.rglob("*.py"))


@pytest.mark.parametrize("module", MODULES, ids=lambda path: path.stem)
def test_only_the_modules_that_are_listed_change_what_stands_at_a_name(module: Path) -> None:
    allowed = ATTRIBUTES_IN.get(module.stem, set()) | NAMES_IN.get(module.stem, set())
    found = [f"{module.name}:{node.lineno} {name}" for name, node in calls(module) if name not in allowed]
    assert not found, "see the lists in this test, and l2sync/store/fs/file_handle.py for what does it by a descriptor"


@pytest.mark.parametrize("module", MODULES, ids=lambda path: path.stem)
def test_no_attribute_is_set_by_a_name(module: Path) -> None:
    """What is changed is a descriptor, or leads to one; never a child of a directory."""
    for name, node in calls(module):
        if name in ATTRIBUTES:
            descriptors = {"fd", "file", "self.path", "directory", "area", "system.fd"}
            assert ast.unparse(node.args[0]) in descriptors, node.lineno
            assert not {one.arg for one in node.keywords} & {"dir_fd", "follow_symlinks"}, node.lineno


def test_every_file_enters_a_tree_through_one_check() -> None:
    """mypy lets only a `Checked` descriptor into the functions of `swap` that give a file its name."""

    def calling(called: str) -> set[str]:
        return {module.stem for module in MODULES if re.search(rf"(?<!\w){called}(\(|, spare)", module.read_text())}

    assert calling("Checked") == {"checked_directories"}
    # These leave a file in the directory that has it, or undo a move out of it.
    assert calling("same_place") == {"checked_directories", "swap", "unshare", "copy_placement"}
    assert calling("put_back") == {"swap", "quarantine", "resolve_conflict", "adopt"}
    for function in (swap.Swapper.put, swap.Swapper.move, swap.Swapper.put_link):
        assert function.__annotations__["directory"] == "Checked"


def test_the_lists_hold_nothing_that_is_not_there() -> None:
    for lists in (ATTRIBUTES_IN, NAMES_IN):
        for stem, allowed in lists.items():
            there = {name for module in MODULES if module.stem == stem for name, _ in calls(module)}
            if stem == "file_handle" and lists is ATTRIBUTES_IN:
                assert {"chown", "chmod", "utime"} <= there
            else:
                assert allowed <= there, stem
