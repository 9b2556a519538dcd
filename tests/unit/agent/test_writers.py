"""Who can change a file: also by its directories, and by links on the way to it."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.writers import read_trusted, who_changes


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory of ours in one that all may write to, but where nobody can rename what is others'."""
    with tempfile.TemporaryDirectory(prefix="l2s-who-") as made:
        yield Path(made).resolve()


@pytest.fixture
def file(place: Path) -> Path:
    (place / "etc").mkdir(mode=0o755)
    made = place / "etc" / "l2sync.toml"
    made.write_text("text")
    made.chmod(0o644)
    return made


def test_a_file_of_root_alone_is_read(file: Path) -> None:
    assert who_changes(file) is None and read_trusted(file, "") == "text"


def test_a_file_that_others_write_to_is_refused(file: Path) -> None:
    file.chmod(0o664)
    with pytest.raises(ConfigError, match=r"group .* can change it, and so the commands that root runs; .*chmod go-w"):
        read_trusted(file, "")
    file.chmod(0o646)
    assert who_changes(file) == ("every user", str(file))


def test_a_directory_in_which_others_rename_is_refused(file: Path) -> None:
    file.parent.chmod(0o777)
    assert who_changes(file) == ("every user", str(file.parent))
    file.parent.chmod(0o1777)
    assert who_changes(file) is None


def test_all_links_on_the_way_count(place: Path, file: Path) -> None:
    open_to_all = place / "open"
    open_to_all.mkdir()
    (open_to_all / "link").symlink_to(file)
    (place / "first").symlink_to("open/link")
    assert who_changes(place / "first") is None
    open_to_all.chmod(0o777)
    assert who_changes(place / "first") == ("every user", str(open_to_all))
    (place / "circle").symlink_to("circle")
    with pytest.raises(OSError, match="too many links"):
        who_changes(place / "circle")


@pytest.mark.root
def test_an_owner_other_than_root_is_refused(place: Path, file: Path) -> None:
    (place / "link").symlink_to(file)
    for changed in (file, file.parent, place / "link"):
        os.chown(changed, 12345, -1, follow_symlinks=False)
        assert who_changes(place / "link") == ("user 12345", str(changed))
        os.chown(changed, 0, -1, follow_symlinks=False)
