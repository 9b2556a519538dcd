"""The search in many names at once misses none that a pattern matches, and spares ordinary names the matching."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from l2sync.agent.config.work_files import WORK_FILES
from l2sync.modtree.patterns import read_patterns
from l2sync.modtree.rule_set import Rules

PATTERNS = st.lists(st.sampled_from([b"a", b"b", b"*", b"?", b"/", b"!", b"[!a]", b"\n"]), max_size=8).map(b"".join)
NAMES = st.lists(st.sampled_from([b"a", b"b", b"\n", b"\xff"]), min_size=1, max_size=3).map(b"".join)


@given(PATTERNS, st.lists(NAMES, min_size=1, max_size=4))
def test_no_match_is_missed(text: bytes, names: list[bytes]) -> None:
    rules = Rules(read_patterns(text)[0])
    if any(rules.last(above + name, True) is not None for name in names for above in (b"", b"a/")):
        assert rules.may_match(b"/".join(names))


def test_a_new_trees_patterns_pass_over_ordinary_names() -> None:
    rules = Rules(read_patterns("\n".join(WORK_FILES).encode())[0])
    assert not rules.may_match(b"index.php/.htaccess/a.swp") and rules.may_match(b"index.php/.a.swp/b")
