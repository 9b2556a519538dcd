"""`service enable` sets keys in a configuration, and leaves all else as it was written."""

from __future__ import annotations

import os
import tarfile
import tomllib
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import parse_config
from l2sync.agent.config.template import configuration_text
from l2sync.cli.base.gate_settings import parse_gate_settings
from l2sync.cli.setup.config_edit import Changes, edit_file

RELEASED = Path(__file__).parents[2] / "integration/released"
CHANGES: Changes = {"node.control_group": "l2sync", "gate.workloads": ["process"]}
GROUP, ENGINES = 'control_group = "l2sync"\n', 'workloads = ["process"]\n'


@cache
def written_by_init(release: str) -> str:
    """The file that `init` of a release writes; empty ``release``: this one."""
    write = configuration_text
    if release:
        with tarfile.open(RELEASED / f"{release}.tar.xz") as archive:
            member = next(one for one in archive if one.name.endswith("/template.py"))
            source = archive.extractfile(member).read().decode()
        # The modules that it imports have moved since.
        lines = [line for line in source.splitlines() if not line.startswith(("from l2sync", "from ."))]
        names: dict[str, Any] = {"DEFAULT_SOCKET": "/run/s", "DEFAULT_STATE_DIR": "/var/lib/l2sync"}
        exec("\n".join(lines), names)
        write = names["configuration_text"]
    return write("web", "/etc/l2sync/key", "eth0", None, [("www", "/srv/www"), ("etc", "/srv/etc")])


def edited(tmp_path: Path, content: bytes, changes: Changes = CHANGES) -> bytes:
    file = tmp_path / "l2sync.toml"
    file.write_bytes(content)
    edit_file(file, changes, len)
    assert not edit_file(file, changes, len)
    return file.read_bytes()


@pytest.mark.parametrize(
    "release", ["", *(pytest.param(one, marks=pytest.mark.slow) for one in ("70f57991", "e8db0998"))]
)
def test_a_file_of_init_gains_only_the_new_lines(tmp_path: Path, release: str) -> None:
    before = written_by_init(release)
    after = edited(tmp_path, before.encode()).decode()
    assert parse_config(after, "f").node.control_group == "l2sync"
    assert parse_gate_settings(after, tmp_path).workloads == ("process",)
    rest = after.replace(f"\n{GROUP}", "\n").replace(f"\n{ENGINES}", "\n")
    assert rest in (before, before + "\n[gate]\n")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", f"\n\n[node]\n{GROUP}\n[gate]\n{ENGINES}"),
        ("[node]\n[gate]", f"[node]\n{GROUP}[gate]\n{ENGINES}"),
        (
            '[node]\n# a\n#control_group = "adm"\n# b\n[gate]\nbroker = [\n]\n\n# trees\n[[tree]]\n',
            f'[node]\n# a\n#control_group = "adm"\n{GROUP}# b\n[gate]\nbroker = [\n]\n{ENGINES}\n# trees\n[[tree]]\n',
        ),
        (
            "[[t]]\n[node]\n  control_group = \"\" # -\n[[t]]\n[ 'gate' ]\nworkloads = [\n 'a',\n] # x\n[[t]]\n",
            '[[t]]\n[node]\n  control_group = "l2sync" # -\n[[t]]\n[ \'gate\' ]\nworkloads = ["process"] # x\n[[t]]\n',
        ),
        (
            'node.name = "a" # c\ngate.workloads = []\ngate.broker = []\n[log]\n',
            f'node.name = "a" # c\ngate.{ENGINES}gate.broker = []\nnode.{GROUP}[log]\n',
        ),
        (
            '[node]\nn = """\n[gate]\n#control_group = 1\n"""\n[gate.m]\nx = [\n[1],\n]\n',
            f'[node]\nn = """\n[gate]\n#control_group = 1\n"""\n{GROUP}[gate]\n{ENGINES}\n[gate.m]\nx = [\n[1],\n]\n',
        ),
        (
            '[node]\nname\xa0= "a" # gr\udcfc\udcdf\n[gate]\n',
            f'[node]\nname\xa0= "a" # gr\udcfc\udcdf\n{GROUP}[gate]\n{ENGINES}',
        ),
    ],
)
def test_each_notation_is_kept(tmp_path: Path, before: str, after: str) -> None:
    assert edited(tmp_path, before.encode(errors="surrogateescape")).decode(errors="surrogateescape") == after


def test_inline_tables_stay_inline(tmp_path: Path) -> None:
    text = edited(tmp_path, b'node = { name = "a" } # one\ngate = {workloads = [], broker = []} # two\n').decode()
    assert [line[-7:] for line in text.splitlines()] == ["} # one", "} # two"]
    node, gate = {"name": "a", "control_group": "l2sync"}, {"workloads": ["process"], "broker": []}
    assert tomllib.loads(text) == {"node": node, "gate": gate}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
def test_encoding_and_line_ends_are_kept(tmp_path: Path, encoding: str, ending: str) -> None:
    before, after = "\ufeff[node]\n# grüß\n[gate]\n", f"\ufeff[node]\n{GROUP}# grüß\n[gate]\n{ENGINES}"
    assert edited(tmp_path, before.replace("\n", ending).encode(encoding)) == after.replace("\n", ending).encode(
        encoding
    )


def test_link_mode_and_owner_are_kept(tmp_path: Path) -> None:
    real, link = tmp_path / "real", tmp_path / "link"
    real.write_text("[node]\n")
    real.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(real, 1, 2)
    link.symlink_to("real")
    before = real.stat()
    assert edit_file(link, CHANGES, len) == CHANGES
    after = real.stat()
    assert link.is_symlink() and GROUP in real.read_text()
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)


@pytest.mark.parametrize(
    ("text", "reason"),
    [("[node\n", "it is not TOML"), ("gate = 1\n", "can't edit this key"), ("[gate]\nlisten = []\n", "it is empty")],
)
def test_a_faulty_file_is_left_alone(tmp_path: Path, text: str, reason: str) -> None:
    file = tmp_path / "l2sync.toml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=reason):
        edit_file(file, CHANGES, lambda new: parse_gate_settings(new, file))
    assert file.read_text() == text and os.listdir(tmp_path) == [file.name]
