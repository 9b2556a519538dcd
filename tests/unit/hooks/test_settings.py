"""What `l2sync check` says of hooks."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.agent.config.file import load_config
from l2sync.hooks.settings import hook_faults
from tests.own_user import own_name

ME = own_name()
CONFIG = """\
[cluster]
name = "c"
key_file = "/k"
interface = "eth0"
[[tree]]
name = "conf"
path = "{place}/tree"
allow_identity = true
{tree}
[[hook]]
tree = "conf"
user = "{user}"
run = ["{run}"]
"""


@pytest.fixture
def place() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="l2s-hooks-") as made:
        (Path(made) / "tree").mkdir(mode=0o755)
        yield Path(made).resolve()


def faults(place: Path, user: str = ME, run: str = "true", tree: str = "", file: str = "l2sync.toml") -> list[str]:
    config = place / file
    config.write_text(CONFIG.format(place=place, user=user, run=run, tree=tree))
    config.chmod(0o644)
    found = hook_faults(load_config(config))
    assert not any(fault.fatal for fault in found), "the agent runs all the same"
    return [str(fault) for fault in found]


def test_a_sound_hook_has_no_fault(place: Path) -> None:
    assert faults(place) == []


def test_what_the_host_lacks_is_named(place: Path) -> None:
    (told,) = faults(place, user="no-such-user")
    assert "hook[1].user: this host has no user no-such-user" in told
    (told,) = faults(place, run="no-such-program")
    assert "hook[1].run: there is no program no-such-program" in told
    (place / "script").touch(0o644)
    (told,) = faults(place, run=str(place / "script"))
    assert f"hook[1].run: {place}/script is not executable; chmod +x {place}/script" in told
    (told,) = faults(place, run="true now")
    assert 'write each word as an item: run = ["true", "now"]' in told


def test_faults_of_the_table_are_named(place: Path) -> None:
    (told,) = faults(place, run="bin/x")
    assert "hook[1].run: 'bin/x' is neither" in told


def test_a_configuration_that_others_can_change_has_no_hooks(place: Path) -> None:
    config = place / "l2sync.toml"
    faults(place)
    config.chmod(0o666)
    (fault,) = hook_faults(load_config(config))
    assert "every user can change it" in str(fault)


def test_a_program_that_others_can_change_is_named(place: Path) -> None:
    program = place / "deploy"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o777)
    (told,) = faults(place, run=str(program))
    assert f"every user can change {program} through {program}, and so act as {ME}" in told


@pytest.mark.root
def test_a_configuration_in_a_synced_tree_is_named(place: Path) -> None:
    (told,) = faults(place, file="tree/l2sync.toml")
    assert "is in the tree conf: root on any other host can change what every hook does here" in told
    assert faults(place, file="tree/l2sync.toml", tree='direction = "send"') == []
    assert faults(place, file="tree/l2sync.toml", tree='ignore = ["/l2sync.toml"]') == []
    assert faults(place, file="tree/l2sync.toml", tree="privileged = false") == []


@pytest.mark.root
def test_a_program_in_a_synced_tree_is_named(place: Path) -> None:
    program = place / "tree" / "deploy"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    for run in (str(program), f'sh", "-e", "{program}', f'python3", "{program}'):
        (told,) = faults(place, run=run)
        assert f"{program} is in the tree conf: root on any other host can change what {ME} does here" in told
    assert faults(place, run=f'cat", "{program}') == []
