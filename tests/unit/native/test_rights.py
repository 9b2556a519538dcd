"""The loops that find and repeat changes of rights: what each implementation does, and that both do the same."""

import os
import stat
import tempfile
import time
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.native import twin
from l2sync.store.fs.stat import signature
from l2sync.store.fs.statx import birth_time
from l2sync.store.fs.write_watch import FILES

from .test_files import BAD_NAMES, opened

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="left out: only root can give files away")


def replace_by(make):
    return lambda file: (file.unlink(), make(file))


REFUSALS = {
    "edited": lambda file: file.write_text("edited"),
    "gone": lambda file: file.unlink(),
    "linked": lambda file: os.link(file, file.with_suffix(".link")),
    "narrowed": lambda file: file.chmod(0o400),
    "fifo": replace_by(os.mkfifo),
    "symlink": replace_by(lambda file: file.symlink_to("outside")),
    "directory": replace_by(os.mkdir),
}


def add(root, name, mode=0o644, owner=(7, 8)):
    (file := root / name).write_text("content")
    os.chown(file, *owner)
    file.chmod(mode)
    return name.encode(), signature(file.stat())


def rights(root):
    return {one.name: ((status := one.lstat()).st_mode, status.st_uid, status.st_gid) for one in root.iterdir()}


def set_rights(native, root, files, meanwhile=lambda: None):
    """Each file's new signature, and whether its watch has stayed."""
    with opened(root) as directory:
        results = native.set_rights(directory, files, FILES.fileno(), b"")
    meanwhile()
    quiet = native.remove_watches(FILES.fileno(), [watch for _, watch in results])
    FILES.collect()
    return [(sig, is_quiet) for (sig, _), is_quiet in zip(results, quiet, strict=True)]


def test_a_file_keeps_its_inode_and_its_time(native, tmp_path):
    file, before = add(tmp_path, "f"), (tmp_path / "f").stat()
    results, after = set_rights(native, tmp_path, [(*file, 0o660, 33, 34)]), (tmp_path / "f").stat()
    assert results == [(signature(after), True)]
    assert rights(tmp_path) == {"f": (stat.S_IFREG | 0o660, 33, 34)}
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


@pytest.mark.parametrize("change", [lambda file: file.write_text("CONTENT"), lambda file: file.chmod(0o660)])
def test_a_later_change_ends_the_watch(native, tmp_path, change):
    files = [(*add(tmp_path, "f"), 0o660, 33, 34)]
    assert not set_rights(native, tmp_path, files, lambda: change(tmp_path / "f"))[0][1]


@pytest.mark.parametrize("change", REFUSALS.values(), ids=REFUSALS)
def test_what_is_not_the_known_file_gets_no_rights(native, tmp_path, change):
    add(tmp_path, "outside", 0o600)
    files = [(*add(tmp_path, name), 0o666, 33, 34) for name in "fg"]
    change(tmp_path / "f")
    before = rights(tmp_path)
    assert [bool(sig) for sig, _ in set_rights(native, tmp_path, files)] == [False, True]
    assert rights(tmp_path) == before | {"g": (stat.S_IFREG | 0o666, 33, 34)}


def test_a_file_with_an_attribute_is_handed_back(native, tmp_path):
    add(tmp_path, "f")
    os.setxattr(tmp_path / "f", "trusted.note", b"")
    assert set_rights(native, tmp_path, [(b"f", signature((tmp_path / "f").stat()), 0o666, 7, 8)]) == [(b"", False)]


@pytest.mark.parametrize("wrong", [(0o4755, 0, 0), (0o644, 0xFFFFFFFF, 0), (0o644, 0, 0xFFFFFFFF)])
def test_rights_beyond_the_bounds_are_refused_before_any_file_is_touched(native, tmp_path, wrong):
    files, before = [(*add(tmp_path, "f"), 0o666, 0, 0), (*add(tmp_path, "g"), *wrong)], rights(tmp_path)
    with pytest.raises(ValueError, match="bounds"):
        set_rights(native, tmp_path, files)
    assert rights(tmp_path) == before


@pytest.mark.parametrize("name", BAD_NAMES)
def test_only_children_are_taken(native, tmp_path, name):
    with pytest.raises(ValueError, match=r"child|null byte"):
        set_rights(native, tmp_path, [(name, add(tmp_path, "f")[1], 0o644, 0, 0)])
    with opened(tmp_path) as directory, pytest.raises(ValueError, match=r"child|null byte"):
        native.birth_times(directory, [name])


def test_birth_times_are_those_of_statx(native, tmp_path):
    add(tmp_path, "f")
    (tmp_path / "link").symlink_to("f")
    with opened(tmp_path) as directory, (tmp_path / "f").open() as file:
        found, born = native.birth_times(directory, [b"f", b"link", b"missing"]), birth_time(file.fileno())
    assert found[0] == ((tmp_path / "f").stat().st_ino if born else 0, born) and born <= time.time_ns()
    assert found[1][0] in (0, (tmp_path / "link").lstat().st_ino) and found[2] == (0, 0)


modes, owners = st.sampled_from([0, 0o600, 0o644, 0o755]), st.tuples(st.sampled_from([0, 7]), st.sampled_from([0, 8]))


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(modes, owners, modes, owners, st.none() | st.sampled_from(sorted(REFUSALS))), max_size=5))
def test_both_do_the_same(compiled, cases):
    def run(native):
        with tempfile.TemporaryDirectory() as place:
            root, files = Path(place), []
            for number, (mode, owner, new_mode, new_owner, refusal) in enumerate(cases):
                files.append((*add(root, str(number), mode, owner), new_mode, *new_owner))
                if refusal:
                    REFUSALS[refusal](root / str(number))
            return [(bool(sig), is_quiet) for sig, is_quiet in set_rights(native, root, files)], rights(root)

    assert run(compiled) == run(twin)
