"""`l2sync service install` and `remove`: the files in a temporary root, and the copies that are refused."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.service import preconditions
from l2sync.cli.service.environment import Environment
from l2sync.cli.service.host_files import completion_script, host_files, unit_names
from l2sync.cli.service.marked_files import MarkedFiles
from l2sync.cli.setup.harden import allow_mounts_in_homes

Run = Callable[..., tuple[int, str, str]]
ROOT = Path(__file__).parents[3]
UNITS = "etc/systemd/system"
MARKER = "# Written by l2sync service install\n"


def environment(prefix: str | Path = "/opt/venv") -> Environment:
    return Environment(Path(prefix, "bin/l2sync"), Path(prefix, "bin/python"), (Path(prefix),))


class BelowRoot(Environment):
    """One that needs no such directory on this host."""

    def paths_in_homes(self) -> tuple[Path, ...]:
        return self.trees


def install(root: Path, copy: Environment | None = None, shared: Path = ROOT) -> str:
    return "\n".join(MarkedFiles(root).install(copy or environment(), shared))


def remove(root: Path) -> str:
    return "\n".join(MarkedFiles(root).remove())


def files(root: Path) -> set[str]:
    return {str(path.relative_to(root)) for path in root.rglob("*") if path.is_symlink() or path.is_file()}


def put(path: Path, text: str = "") -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def test_all_is_written_for_all_to_read_and_names_the_program(tmp_path: Path) -> None:
    umask = os.umask(0o077)
    try:
        install(tmp_path)
    finally:
        os.umask(umask)
    for unit in (*ROOT.glob("systemd/*.service"), *ROOT.glob("systemd/*.socket")):
        marker, _, text = (tmp_path / UNITS / unit.name).read_text().split("\n", 2)
        assert f"{marker}\n" == MARKER
        assert text == unit.read_text().replace("/usr/local/bin/l2sync ", "/opt/venv/bin/l2sync ")
    starts = {
        "etc/sysusers.d/l2sync.conf": MARKER,
        "etc/polkit-1/rules.d/l2sync-workloads.rules": "//" + MARKER[1:],
        "usr/local/share/man/man1/l2sync.1": '.\\"' + MARKER[1:],
        "usr/local/share/man/man5/l2sync.toml.5": '.\\"' + MARKER[1:],
        "usr/local/share/bash-completion/completions/l2sync": MARKER,
        "usr/local/share/zsh/site-functions/_l2sync": "#compdef l2sync\n" + MARKER,
        "usr/local/share/fish/vendor_completions.d/l2sync.fish": MARKER,
        "usr/local/share/l2sync/privileged.conf": MARKER,
        "usr/local/bin/l2sync": "#!/bin/sh\n" + MARKER,
    }
    for name, start in starts.items():
        assert (tmp_path / name).read_text().startswith(start), name
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")} == {0o644, 0o755}
    assert not list(tmp_path.glob(f"{UNITS}/*.d/privileged.conf")), "it grants CAP_SYS_ADMIN"
    assert install(tmp_path) == ""


def test_remove_takes_exactly_what_was_written(tmp_path: Path) -> None:
    others = {f"{UNITS}/l2sync.service.d/trees.conf", f"{UNITS}/l2sync-backup.service", "etc/l2sync/l2sync.toml"}
    for name in others:
        put(tmp_path / name, "# Written by `l2sync harden`\n[Unit]\n" + MARKER)
    install(tmp_path, BelowRoot(Path("/root/venv/bin/l2sync"), Path("/usr/bin/python3"), (Path("/root/venv"),)))
    units, instances = unit_names(MarkedFiles(tmp_path).find())
    assert "l2sync-gate.socket" in units and "l2sync-backup.service" not in units
    assert "l2sync-workload@*.service" in instances
    remove(tmp_path)
    assert files(tmp_path) == others and not (tmp_path / "usr/local/share/l2sync").exists()


def test_an_upgrade_removes_a_unit_that_is_no_longer_shipped(tmp_path: Path) -> None:
    put(tmp_path / "old/systemd/l2sync-former.service", "[Service]\n")
    install(tmp_path / "host", shared=tmp_path / "old")
    assert f"removed /{UNITS}/l2sync-former.service" in install(tmp_path / "host", environment("/opt/other"))
    assert not (tmp_path / "host/var").exists(), "nothing was edited"


def test_each_edit_is_saved(tmp_path: Path) -> None:
    unit = put(tmp_path / UNITS / "l2sync.service", "by hand")
    assert "saved as /var/backups/l2sync/l2sync.service.1" in install(tmp_path)
    for step, edit in ((install, "Nice=1\n"), (remove, "Nice=2\n")):
        unit.write_text(unit.read_text() + edit)
        step(tmp_path)
    saved = [path.read_text() for path in sorted(tmp_path.glob("var/backups/l2sync/*"))]
    assert [text.splitlines()[-1] for text in saved] == ["by hand", "Nice=1", "Nice=2"]


def test_an_installation_by_hand_is_replaced_without_backups(tmp_path: Path) -> None:
    put(tmp_path / "etc/bash_completion.d/l2sync", completion_script("bash") + "\n")
    shutil.copy(ROOT / "systemd/l2sync-gate.service", put(tmp_path / UNITS / "l2sync-gate.service"))
    (tmp_path / "usr/local/bin").mkdir(parents=True)
    (tmp_path / "usr/local/bin/l2sync").symlink_to("/opt/l2sync/bin/l2sync")
    install(tmp_path, environment("/opt/l2sync"))
    remove(tmp_path)
    assert files(tmp_path) == set()


def test_a_masked_unit_and_the_installers_own_link_stay(tmp_path: Path) -> None:
    program = put(tmp_path / "pipx/bin/l2sync", "the program")
    links = {f"{UNITS}/l2sync-gate.service": "/dev/null", "usr/local/bin/l2sync": program}
    for name, target in links.items():
        (tmp_path / "host" / name).parent.mkdir(parents=True)
        (tmp_path / "host" / name).symlink_to(target)
    assert "masked" in install(tmp_path / "host", environment(tmp_path / "pipx"))
    remove(tmp_path / "host")
    assert files(tmp_path / "host") == set(links) and program.read_text() == "the program"


def test_spaces_and_percent_signs_are_quoted(tmp_path: Path) -> None:
    put(tmp_path / "my 5%h/bin/l2sync", '#!/bin/sh\necho "$1"\n').chmod(0o755)
    install(tmp_path, environment(tmp_path / "my 5%h"))
    assert f'\nExecStart="{tmp_path}/my 5%%h/bin/l2sync" run\n' in (tmp_path / UNITS / "l2sync.service").read_text()
    assert subprocess.check_output([tmp_path / "usr/local/bin/l2sync", "a b"]) == b"a b\n"


def test_units_see_a_copy_below_root(tmp_path: Path) -> None:
    copy = BelowRoot(Path("/root/venv/bin/l2sync"), Path("/root/py/python"), (Path("/root/py"), Path("/root/venv")))
    texts = {file.path.name: file.text for file in host_files(copy, ROOT) if file.path.suffix == ".service"}
    assert "/root" not in texts.pop("l2sync-resolver@.service"), "it does not run l2sync"
    for text in texts.values():
        assert "\nBindReadOnlyPaths=/root/py\nBindReadOnlyPaths=/root/venv\n" in text
        assert "\nProtectHome=yes" not in text
    assert "\nProtectHome=tmpfs\n" in texts["l2sync-gate.service"]
    assert ":/root\n" in texts["l2sync-workload@.service"] and "ProtectHome" not in texts["l2sync-workload@.service"]
    assert ":/root\n" not in texts["l2sync.service"] + texts["l2sync-hooks.service"], "trees and hooks may be there"
    drop_in = put(tmp_path / "trees.conf", "[Service]\nProtectHome=yes\n")
    allow_mounts_in_homes(drop_in)
    assert drop_in.read_text() == "[Service]\nProtectHome=tmpfs\n"


@pytest.mark.parametrize("prefix", ["/opt/a$b", "/opt/a:b", '/opt/a"b', "/opt/a\nb", "/tmp/venv", "/var/tmp/venv"])
def test_a_place_that_units_cannot_use_is_refused(prefix: str) -> None:
    environment("/opt/a b%c").check_location()
    with pytest.raises(Failure, match=r"(?s)(a character|temporary).*\n    /opt/l2sync/bin/l2sync service install$"):
        environment(prefix).check_location()


@pytest.fixture
def venv() -> Iterator[Path]:
    """A sound environment. Other users cannot enter `tmp_path`."""
    with tempfile.TemporaryDirectory(dir="/tmp") as top:
        for name in ("bin/l2sync", "bin/python", "lib/module.py", "../beside/module.py"):
            put(Path(top, "venv", name))
        subprocess.run(["chmod", "-R", "u=rwX,go=rX", top], check=True)
        put(Path(top, "venv/.lock")).chmod(0o666)
        Path(top, "venv/lib/linked").symlink_to("../../beside")
        environment(Path(top, "venv")).check_permissions()
        yield Path(top, "venv")


@pytest.mark.parametrize("name", ["..", ".", "bin/python", "lib", "lib/module.py", "../beside/module.py"])
@pytest.mark.parametrize("bit", [0o020, 0o002])
def test_what_others_can_write_is_refused(name: str, bit: int, venv: Path) -> None:
    (venv / name).chmod((venv / name).stat().st_mode | bit)
    with pytest.raises(Failure, match=f"can change {(venv / name).resolve()}, and so the code that root would run"):
        environment(venv).check_permissions()


@pytest.mark.root
def test_a_file_of_another_user_is_refused_with_the_commands_that_work(venv: Path) -> None:
    shutil.chown(venv / "lib/module.py", "nobody")
    with pytest.raises(Failure, match=r"(?s)user nobody can change .*python3\.\d+ -m venv .*/opt/l2sync\n"):
        environment(venv).check_permissions()


def test_a_missing_part_that_others_can_create_is_refused(venv: Path) -> None:
    (venv.parent / "sticky").mkdir()
    (venv.parent / "sticky").chmod(0o1777)
    copy = Environment(venv / "bin/l2sync", venv / "bin/python", (venv, venv.parent / "sticky/python.zip"))
    with pytest.raises(Failure, match=r"every user can change .*/sticky,"):
        copy.check_permissions()


@pytest.mark.parametrize("name", ["..", "lib", "lib/module.py"])
def test_what_the_gate_cannot_read_is_refused_with_the_remedy(name: str, venv: Path) -> None:
    (venv / name).chmod((venv / name).stat().st_mode & 0o700)
    with pytest.raises(Failure, match="could not read") as refusal:
        environment(venv).check_permissions()
    subprocess.run(refusal.value.message.splitlines()[-1], shell=True, check=True)
    environment(venv).check_permissions()


@pytest.mark.parametrize("command", ["install", "remove"])
def test_nothing_is_done_with_the_debian_package_without_systemd_or_without_root(
    command: str, l2sync: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(preconditions, "DEB_PREFIX", tmp_path)
    monkeypatch.setattr(preconditions, "is_booted", lambda: True)
    code, _, error = l2sync("service", command)
    assert code == 1 and re.search(f"only root .* sudo .* service {command}", error)
    monkeypatch.setattr(preconditions, "is_booted", lambda: False)
    code, _, error = l2sync("service", command)
    assert code == 78 and "systemd does not run" in error
    put(tmp_path / "pyvenv.cfg")
    code, _, error = l2sync("service", command)
    assert code == 78 and "apt remove l2sync" in error
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    code, output, _ = l2sync("service", command)
    assert code == 0 and output.startswith("nothing changed")


def test_the_help_says_where_the_manual_is(l2sync: Run) -> None:
    assert Path(l2sync("--help")[1].splitlines()[-1].strip(), "install.md").is_file()
