"""A write lease on an ignore file, whose holder doesn't answer, delays no other directory."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.lease_holder import write_lease
from tests.rig.replica import Replica

Make = Callable[..., Replica]
pytestmark = pytest.mark.slow


def fill(directory: Path, *names: str) -> None:
    directory.mkdir(exist_ok=True)
    for name in names:
        (directory / name).write_text("secret\n")


def scanned(replica: Replica) -> set[bytes]:
    replica.scan()
    return {path for path, entry in replica.entries.items() if entry.chunks and not path.endswith(b".l2syncignore")}


@pytest.mark.parametrize("place", ["", "d/"])
def test_a_file_that_is_not_obeyed_has_no_effect(replica: Make, place: str) -> None:
    host = replica("a")
    fill(host.root / place, ".l2syncignore", "secret")
    (file := host.root / place / ".l2syncignore").chmod(0o666)
    with write_lease(file):
        assert scanned(host) == {f"{place}secret".encode()}
        assert host.store.unsettled == {f"{place}.l2syncignore".encode()}
    assert "users other than its owner may write to it" in host.store.warnings[0]


@pytest.mark.parametrize("place", ["", "d/"])
def test_an_obeyed_file_keeps_its_patterns_and_is_read_after_the_lease(replica: Make, place: str) -> None:
    host = replica("a")
    fill(host.root / place, ".l2syncignore")
    host.scan()
    (file := host.root / place / ".l2syncignore").write_text("")
    fill(host.root / place, "secret", "plain")
    with write_lease(file):
        assert scanned(host) == {f"{place}plain".encode()} and not host.store.warnings
    assert [seen.path for seen in host.store.scan(host.store.unsettled)][-1] == f"{place}secret".encode()


def test_a_file_that_was_never_read_defers_only_its_directory(replica: Make) -> None:
    host = replica("a")
    fill(host.root, "other")
    fill(host.root / "d", ".l2syncignore", "secret", "plain")
    with write_lease(host.root / "d/.l2syncignore"):
        assert scanned(host) == {b"other"} and host.store.unsettled == {b"d"}
    assert scanned(host) == {b"other", b"d/plain"}
