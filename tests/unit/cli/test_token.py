"""`l2sync token`: what it prints, what it stores, and that the gate knows the result."""

from __future__ import annotations

import errno
import fcntl
import json
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.gate.http.tokens import TokenFile

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def run(tmp_path: Path, l2sync: Run) -> Run:
    """Runs `l2sync token` with the file ``tmp_path/tokens``."""
    config = tmp_path / "l2sync.toml"
    config.write_text(f'[gate]\ntokens = "{tmp_path}/tokens"\n')
    return lambda *words: l2sync("token", *words, "--config", config)


def test_a_token_is_printed_once_and_stored_as_a_hash(run: Run, tmp_path: Path) -> None:
    code, text, error = run("add", "grafana", "--role", "read")
    assert (code, error) == (0, "") and text.startswith("l2sync_") and text.count("\n") == 1
    assert text.strip() not in (tmp_path / "tokens").read_text()
    assert TokenFile(tmp_path / "tokens").find(text.strip()) == ("grafana", "read")
    assert os.stat(tmp_path / "tokens").st_mode & 0o777 == 0o644, "the gate can read it, and only root can change it"


def test_a_repeated_add_prints_nothing_that_could_pass_for_a_token(run: Run, tmp_path: Path) -> None:
    token = run("add", "grafana", "--role", "read")[1].strip()
    code, text, error = run("add", "grafana", "--role", "read")
    assert (code, text) == (0, "") and error.startswith("nothing changed: ")
    known = TokenFile(tmp_path / "tokens")
    assert known.find(token) == ("grafana", "read") and known.find("") is None


def test_a_removed_token_is_no_longer_known(run: Run, tmp_path: Path) -> None:
    texts = {name: run("add", name, "--role", "admin")[1].strip() for name in ("a", "b")}
    known = TokenFile(tmp_path / "tokens")
    assert known.find(texts["a"]) == ("a", "admin")
    assert run("remove", "a") == (0, "the token of a is no longer valid\n", "")
    assert known.find(texts["a"]) is None and known.find(texts["b"]) == ("b", "admin")


def test_names_and_roles_are_listed(run: Run) -> None:
    assert run("list") == (0, "", "")
    run("add", "backup", "--role", "operate")
    code, text, _ = run("list")
    assert code == 0 and text.startswith("backup  operate  since 20")
    (told,) = json.loads(run("list", "--json")[1])
    assert (told["name"], told["role"], "sha256" in told) == ("backup", "operate", False)


@pytest.mark.parametrize(
    ("words", "code", "told"),
    [
        (("add", "a", "--role", "admin"), 1, "a has a token with the role read; to replace it"),
        (("add", "b", "--role", "root"), 64, "read"),
        (("add", "", "--role", "read"), 64, "is not a valid name"),
        (("add", "x\ny", "--role", "read"), 64, "is not a valid name"),
        (("remove", "b"), 1, "no token has the name b"),
    ],
)
def test_what_can_not_be_done_is_told(run: Run, words: tuple[str, ...], code: int, told: str) -> None:
    run("add", "a", "--role", "read")
    found, _, error = run(*words)
    assert found == code and told in error


def test_a_damaged_file_lets_nobody_in_and_is_told(run: Run, tmp_path: Path) -> None:
    text = run("add", "a", "--role", "read")[1].strip()
    (tmp_path / "tokens").write_text('{"a": {')
    assert TokenFile(tmp_path / "tokens").find(text) is None
    code, _, error = run("list")
    assert code == 78 and "is damaged" in error


def test_nobody_who_can_see_the_directory_keeps_a_change_waiting(run: Run, tmp_path: Path) -> None:
    run("add", "a", "--role", "admin")
    directory = os.open(tmp_path, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        assert run("remove", "a")[0] == 0
    finally:
        os.close(directory)
    locks = [one for one in tmp_path.iterdir() if one.name not in ("tokens", "l2sync.toml")]
    assert [one.stat().st_mode & 0o777 for one in locks] == [0o600], "nobody else can open it"


@pytest.mark.parametrize(
    ("number", "told"), [(errno.ENOSPC, "No space left on device\n"), (errno.EACCES, "denied; run this as root\n")]
)
def test_a_change_that_can_not_be_written_says_why(
    run: Run, monkeypatch: pytest.MonkeyPatch, number: int, told: str
) -> None:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr("l2sync.cli.setup.token.replace_file", fail)
    code, text, error = run("add", "a", "--role", "read")
    assert (code, text) == (1, "") and error.endswith(told)
