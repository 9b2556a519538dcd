"""A user who can write above a root doesn't choose which directory is synced."""

from __future__ import annotations

import os
from contextlib import closing

import pytest

from l2sync.store import Paused, TreeOptions, TreeStore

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


def test_an_empty_tree_is_held_if_a_foreign_directory_replaces_its_root(home):
    (home / "www").mkdir()
    with store_of(home) as store:
        paths(store)
        (home / "www").rename(home / "former")
        (home / "private").rename(home / "www")
        with pytest.raises(Paused, match="was replaced") as paused:
            paths(store)
        assert paused.value.held and os.listdir(home / "www") == ["secret"]
        store.accept()
        assert b"secret" in paths(store)
