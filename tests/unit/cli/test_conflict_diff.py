"""`l2sync conflicts --diff`: what it prints of files, links and attributes, and which copies an argument means."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from l2sync.cli.base.connection import named
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.commands.conflict_diff import copies_at, say_difference
from l2sync.schema.requests import ConflictCopy

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def copy(tmp_path: Path) -> ConflictCopy:
    (tmp_path / "site").write_text("listen 80;\nroot /a;\n")
    (tmp_path / "copy").write_text("listen 80;\n\troot \x1b[2J/b;")
    return ConflictCopy("www", str(tmp_path), b"copy", 0, 0, "web2", b"site", "web1")


def shown(copy: ConflictCopy, capsys: Capture) -> list[str]:
    say_difference(copy)
    return capsys.readouterr().out.splitlines()[1:]


def test_a_pipe_gets_an_exact_unified_diff(copy: ConflictCopy, capsys: Capture) -> None:
    old, new, *lines = shown(copy, capsys)
    assert old.startswith(f"--- {copy.root}/site\t") and old.endswith("by web1") and new.endswith("by web2")
    assert lines[:4] == ["@@ -1,2 +1,2 @@", " listen 80;", "-root /a;", "+\troot \x1b[2J/b;"]


def test_a_terminal_gets_no_control_characters(
    copy: ConflictCopy, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    lines = shown(copy, capsys)
    assert all(line.isprintable() for line in lines) and lines[5].startswith("+       root \\")


def test_binary_files_and_attributes(copy: ConflictCopy, capsys: Capture, tmp_path: Path) -> None:
    (tmp_path / "copy").write_bytes(b"\0\1")
    (tmp_path / "site").chmod(0o644)
    (tmp_path / "copy").chmod(0o600)
    mode, content = shown(copy, capsys)
    assert mode == "mode: 0644 -> 0600" and content.startswith("Binary files")


def test_extended_attributes(copy: ConflictCopy, capsys: Capture, tmp_path: Path) -> None:
    try:
        os.setxattr(tmp_path / "copy", "user.note", b"a\x1b")
    except OSError:
        pytest.skip("needs extended attributes")
    assert shown(copy, capsys)[0] == "attribute user.note: none -> 'a\\x1b'"


def test_links_are_not_followed_and_a_fifo_is_not_read(copy: ConflictCopy, capsys: Capture, tmp_path: Path) -> None:
    (tmp_path / "site").rename(tmp_path / "secret")
    (tmp_path / "site").symlink_to("secret")
    (tmp_path / "copy").unlink()
    os.mkfifo(tmp_path / "copy")
    lines = shown(copy, capsys)
    assert lines[:2] == ["type: symbolic link -> FIFO", "target: secret -> none"] and "listen" not in str(lines)
    (tmp_path / "linked").symlink_to(".")
    with pytest.raises(Failure, match="cannot be read"):
        say_difference(ConflictCopy("www", copy.root, b"linked/secret", 0, 0, "web2", b"site"))


def test_a_deleted_file_is_empty(copy: ConflictCopy, capsys: Capture, tmp_path: Path) -> None:
    (tmp_path / "site").unlink()
    lines = shown(copy, capsys)
    assert lines[:2] == ["type: none -> file", "--- /dev/null"] and "+listen 80;" in lines


def test_an_argument_means_a_file_a_copy_a_directory_or_a_tree(tmp_path: Path) -> None:
    copy = ConflictCopy("www", str(tmp_path), b".l2sync/conflicts/1-2/copy", 0, 0, "web2", b"sites/site")
    inside = ("", "sites", "sites/site", "sites/copy", ".l2sync/conflicts/1-2/copy")
    for word in ("www", *(f"{start}{path}" for start in ("www:", f"{tmp_path}/") for path in inside)):
        assert copies_at(named(word), [copy]) == [copy], word
    for word in ("other", "www:sites/si", f"{tmp_path}/site"):
        assert copies_at(named(word), [copy]) == [], word
