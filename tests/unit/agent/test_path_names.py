"""Which tree and path an argument of `l2sync log` means."""

from pathlib import Path

import pytest

from l2sync.agent.control.path_names import PathNames, Refusal
from l2sync.schema.requests import Named

NAMES = PathNames({"www": Path("/srv/www")})


@pytest.mark.parametrize(
    ("where", "path"),
    [
        (Named(b"/root/www", b"", b"www"), b""),
        (Named(b"/srv/www/www", b"", b"www", there=True), b""),
        (Named(b"/srv/www/www", b"", b"./www", there=True), b"www"),
        (Named(b"/srv/www/gone", b"", b"gone"), b"gone"),
        (Named(b"/root/www:css/a", b"", b"www:css/a"), b"css/a"),
    ],
)
def test_the_name_of_a_tree_comes_before_a_path(where, path):
    assert NAMES.tree_or_path(where) == ("www", path)


@pytest.mark.parametrize(("word", "code"), [(b"ww", "unknown_tree"), (b"/root/ww", "outside")])
def test_what_is_neither_is_refused(word, code):
    with pytest.raises(Refusal) as caught:
        NAMES.tree_or_path(Named(b"/root/ww", b"", word))
    assert caught.value.code == code
