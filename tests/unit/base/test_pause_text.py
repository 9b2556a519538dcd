"""The words for a pause."""

from l2sync.base.pause_text import pause_text, paused_predicate


def test_a_tree_is_called_paused_once():
    assert paused_predicate("its root is gone") == "paused: its root is gone"
    assert paused_predicate(pause_text("www", 0)) == "paused for maintenance; `l2sync resume www` ends the pause"
