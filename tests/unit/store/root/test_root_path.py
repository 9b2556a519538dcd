"""A user who can write above a root doesn't choose which directory is synced."""

from __future__ import annotations

import os
from contextlib import closing, suppress

import pytest

from l2sync.store import Paused, TreeOptions, TreeStore
from tests.rig.replica import Replica

USER = 12345
pytestmark = pytest.mark.root


@pytest.fixture
def home(tmp_path):
    """The user's directory. It holds a private one of root's."""
    (home := tmp_path / "home").mkdir()
    os.chown(home, USER, USER)
    (home / "private").mkdir(0o700)
    (home / "private/secret").write_text("secret")
    return home


def store_of(home, root="www"):
    return closing(TreeStore.open("tree", home / root, home.parent / "state", TreeOptions(), "a"))


def paths(store):
    return {seen.path for seen in store.scan(None)}


@pytest.mark.parametrize("has_run", [False, True])
@pytest.mark.parametrize(("root", "target"), [("www", "private"), ("www", "{}/private"), ("www/private", "../home")])
def test_a_users_link_leads_to_no_foreign_root_even_if_approved(home, root, target, has_run):
    if has_run:
        (home / root).mkdir(parents=True)
        with store_of(home, root) as store:
            paths(store)
        (home / "www").rename(home / "former")
    (home / "www").symlink_to(target.format(home))
    with store_of(home, root) as store:
        for step in (lambda: paths(store), store.accept):
            with pytest.raises(Paused, match=f"symbolic link .*{home}/private"):
                step()
    assert os.listdir(home / "private") == ["secret"]


@pytest.mark.parametrize("target", ["own", "private/own"])
def test_a_user_may_link_to_an_own_directory_within_reach(home, target):
    (home / target).mkdir()
    (home / target / "page").touch()
    os.chown(home / target, USER, USER)
    (home / "www").symlink_to(target)
    with store_of(home) as store:
        if target == "own":
            assert b"page" in paths(store)
        else:
            with pytest.raises(Paused, match="symbolic link"):
                paths(store)


@pytest.mark.parametrize(
    ("mode", "owner", "is_followed"), [(0o755, 0, 1), (0o1777, 0, 1), (0o775, 0, 0), (0o1775, USER, 0)]
)
def test_a_link_that_only_root_can_change_is_followed(home, mode, owner, is_followed):
    os.chown(home, 0, 0)
    home.chmod(mode)
    (home / "www").symlink_to("private")
    os.lchown(home / "www", owner, owner)
    with store_of(home) as store:
        if is_followed:
            assert b"secret" in paths(store)
        else:
            with pytest.raises(Paused, match="symbolic link"):
                paths(store)


def test_a_root_that_has_its_marker_may_be_behind_any_link(home):
    with store_of(home, "private") as store:
        paths(store)
    (home / "www").symlink_to("private")
    with store_of(home) as store:
        assert b"secret" in paths(store)


@pytest.mark.parametrize("has_files", [False, True])
def test_a_foreign_directory_replaces_a_root_only_if_root_confirms_it(home, has_files):
    (home / "www").mkdir()
    if has_files:
        (home / "www/page").touch()
    tree = Replica(home, "www", TreeOptions())
    with closing(tree.store) as store:
        tree.scan()
        (home / "www").rename(home / "former")
        (home / "private").rename(home / "www")
        for step in (tree.scan, store.accept):
            with pytest.raises(Paused, match="was replaced"):
                step()
        assert os.listdir(home / "www") == ["secret"]
        (home / "www/.l2sync").mkdir(0o700)
        if has_files:
            with pytest.raises(Paused, match="has no marker"):
                tree.scan()
            store.accept()
        assert b"secret" in paths(store)


@pytest.mark.parametrize(
    ("before", "after", "mode", "is_taken"),
    [(0, 0, 0o755, 1), (0, 0, 0o700, 0), (0, USER, 0o755, 0), (USER, USER, 0o700, 1)],
)
def test_an_empty_root_may_be_replaced_if_that_gives_no_right(home, before, after, mode, is_taken):
    for name, owner, bits in (("www", before, 0o755), ("new", after, mode)):
        (home / name).mkdir()
        (home / name).chmod(bits)
        os.chown(home / name, owner, owner)
    tree = Replica(home, "www", TreeOptions())
    with closing(tree.store):
        tree.scan()
        (home / "www").rename(home / "former")
        (home / "new").rename(home / "www")
        with suppress(Paused):
            tree.store.accept()
    assert (home / "www/.l2sync/id").exists() == is_taken
