"""A mistyped tree name is recognised by the hash of the right one."""

import pytest

from l2sync.frames import tree_tag
from l2sync.node.queries.similar_names import similar_names


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("ww", "www"), ("uploads", "upload"), ("ngnix", "nginx"), ("web1", "web2"), ("WWW", "www"), ("a-b-c", "a_b_c")],
)
def test_one_typo_is_found_in_both_directions(typed: str, meant: str) -> None:
    assert similar_names(typed)[tree_tag(meant)] == meant and similar_names(meant)[tree_tag(typed)] == typed


def test_neither_the_name_itself_nor_an_unrelated_one_is_similar() -> None:
    assert not {tree_tag("www"), tree_tag("conf")} & similar_names("www").keys()
