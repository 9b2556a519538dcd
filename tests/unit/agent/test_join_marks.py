"""The files that say whether a tree has yet to join."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import structs

from l2sync.agent.config.file import parse_config
from l2sync.agent.config.host_identity import options_on_host
from l2sync.agent.config.template import configuration_text
from l2sync.agent.host.join_marks import load_join_mark, mark_invited, save_join_mark
from l2sync.agent.node_runtime import open_tree
from l2sync.modtree import TreePath
from l2sync.node.api import JoinMark, RememberJoin, TreeSetup
from l2sync.node.api.settings import JoinRecord


def test_a_record_outlasts_restarts_but_not_a_new_invitation(tmp_path: Path) -> None:
    config, setup = tmp_path / "l2sync.toml", TreeSetup("www", "/www", 1, 0)
    (tmp_path / "trees").mkdir()
    record = JoinRecord((((1 << 64) - 1, 7),), (TreePath(b"dir/\xff"),))
    save_join_mark(tmp_path, RememberJoin("www", None, None, record))
    loaded = load_join_mark(config, tmp_path, setup)
    assert (loaded.join, loaded.join_record) == (None, record)
    mark_invited(config, ["www"])
    loaded = load_join_mark(config, tmp_path, setup)
    assert (loaded.join, loaded.join_record) == (JoinMark.EXPECTED, None)


@pytest.mark.parametrize("allow_identity", [False, True])
def test_a_tree_that_holds_the_configuration_never_syncs_the_invitation(tmp_path: Path, allow_identity: bool) -> None:
    etc = tmp_path / "etc"
    file = etc / "l2sync/l2sync.toml"
    file.parent.mkdir(parents=True)
    (file.parent / "notes").write_text("synced")
    config = parse_config(configuration_text("c", "/k", "eth0", None, [("etc", str(etc))]), str(file))
    tree = structs.replace(config.trees[0], allow_identity=allow_identity, privileged=True)
    mark_invited(file, ["etc"])
    assert (file.parent / "l2sync.toml.invited").exists()
    store, _ = open_tree(tree, tmp_path / "state", "web1", options=options_on_host(config, tree))
    try:
        assert {seen.path for seen in store.scan(None)} == {b"", b"l2sync", b"l2sync/notes"}
    finally:
        store.close()
