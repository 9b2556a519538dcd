"""The systemd unit: sound, and as narrow as it is said to be."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from l2sync.agent.config.file import load_config
from l2sync.agent.control.server import ControlServer
from l2sync.cli.setup.harden import unit_faults

Run = Callable[..., tuple[int, str, str]]

UNIT = Path(__file__).parents[3] / "systemd" / "l2sync.service"
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed"),
]


@pytest.fixture
def unit(tmp_path: Path) -> Path:
    """The unit with a program that exists here: whether it is installed is not the question."""
    copy = tmp_path / "l2sync.service"
    copy.write_text(re.sub(r"(?m)^(Exec\w+)=\S+", rf"\1={sys.executable}", UNIT.read_text()))
    return copy


def analyze(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["systemd-analyze", *arguments], capture_output=True, text=True, check=False)


def test_systemd_finds_nothing_wrong(unit: Path) -> None:
    done = analyze("verify", str(unit))
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@pytest.mark.parametrize("service", ["gate", "witness"])
def test_what_speaks_http_has_a_unit_with_next_to_no_rights(service: str, tmp_path: Path) -> None:
    copy = tmp_path / f"l2sync-{service}.service"
    text = UNIT.with_name(copy.name).read_text()
    copy.write_text(re.sub(r"(?m)^(Exec\w+)=\S+", rf"\1={sys.executable}", text))
    done = analyze("verify", "--man=no", str(copy))
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
    assert exposure(copy) <= 1.5


@pytest.mark.parametrize("service", ["", "-gate", "-hooks", "-command@", "-workload@"])
def test_what_looks_up_accounts_starts_after_the_name_service(service: str) -> None:
    after = setting("After", UNIT.with_name(f"l2sync{service}.service").read_text())
    assert "nss-user-lookup.target" in " ".join(after).split()


def test_the_gate_stops_before_anything_else_ends_its_vms() -> None:
    text = UNIT.with_name("l2sync-gate.service").read_text()
    assert {"libvirt-guests.service", "virt-guest-shutdown.target"} <= {*" ".join(setting("After", text)).split()}
    assert "virt-guest-shutdown.target" in setting("Wants", text), "an inactive target orders nothing"


def test_the_unit_that_works_on_a_queue_is_never_given_up(tmp_path: Path) -> None:
    """Each message is a start, and systemd limits these."""
    (text,) = re.findall(r"```ini\n(.*?)```", (UNIT.parents[1] / "docs/queues.md").read_text(), re.DOTALL)
    copy = tmp_path / "thumbnails.service"
    copy.write_text(re.sub(r"(?m)^(Exec\w+)=\S+", rf"\1={sys.executable}", text))
    done = analyze("verify", "--man=no", str(copy))
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
    assert "\nRestart=always\n" in text and "\nStartLimitIntervalSec=0\n" in text


def test_hooks_have_no_more_rights_than_was_said(tmp_path: Path) -> None:
    copy = tmp_path / "l2sync-hooks.service"
    text = UNIT.with_name(copy.name).read_text()
    copy.write_text(re.sub(r"(?m)^(Exec\w+)=\S+", rf"\1={sys.executable}", text))
    done = analyze("verify", "--man=no", str(copy))
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
    told = re.search(r"`systemd-analyze security` gives ([0-9.]+)", (UNIT.parents[1] / "docs/security.md").read_text())
    assert told is not None and exposure(copy) <= float(told[1])


def exposure(unit: Path) -> float:
    done = analyze("security", "--offline=yes", "--no-pager", str(unit))
    (found,) = re.findall(r"Overall exposure level for \S+: ([0-9.]+)", done.stdout)
    return float(found)


def test_exposure_is_what_it_was_at_the_most(unit: Path) -> None:
    assert exposure(unit) <= 2.7


def setting(name: str, text: str = "") -> list[str]:
    return re.findall(rf"(?m)^{name}=(.*)$", text or UNIT.read_text())


def test_the_agent_has_no_use_of_ip_but_its_socket_and_the_resolver(unit: Path) -> None:
    assert setting("RestrictAddressFamilies") == ["AF_UNIX AF_PACKET"] and setting("IPAddressDeny") == ["any"]
    names = ("l2sync.socket", "l2sync-resolver.socket", "l2sync-resolver@.service")
    copies = [shutil.copy(UNIT.with_name(name), unit.parent) for name in names]
    done = analyze("verify", *copies)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
    assert exposure(Path(copies[-1])) <= 1.5


def test_what_an_agent_takes_and_leaves_is_bounded() -> None:
    assert setting("MemoryHigh") == ["2G"] and setting("MemoryMax") == ["4G"]
    assert setting("LimitCORE") == ["0"] and setting("PrivateTmp") == ["yes"]
    # With Restart= and RestartSec=, an agent that fails within a minute of its start is given up in the end. Starts by
    # hand count, too, and nobody who tries some settings may be refused.
    assert setting("StartLimitIntervalSec") == ["30min"] and setting("StartLimitBurst") == ["30"]
    assert (int(setting("RestartSec")[0]) + 55) * 30 < 1800


def test_the_right_to_do_everything_comes_by_a_drop_in_only(unit: Path) -> None:
    assert "CAP_SYS_ADMIN" not in setting("CapabilityBoundingSet")[0]
    assert added(unit, UNIT.with_name("privileged.conf").read_text()) == (0, "")
    without = exposure(unit)
    shutil.rmtree(unit.with_name("l2sync.service.d"))
    assert without >= exposure(unit)


def added(unit: Path, text: str) -> tuple[int, str]:
    """What systemd says of the unit with this drop-in."""
    directory = unit.with_name("l2sync.service.d")
    directory.mkdir(exist_ok=True)
    (directory / "trees.conf").write_text(text)
    done = analyze("verify", str(unit))
    return done.returncode, done.stdout + done.stderr


def configuration(tmp_path: Path, *paths: str, node: str = "") -> Path:
    trees = "".join(f'[[tree]]\nname = "t{number}"\npath = "{path}"\n' for number, path in enumerate(paths))
    file = tmp_path / "l2sync.toml"
    file.write_text(f'[cluster]\nname = "c"\nkey_file = "/k"\ninterface = "eth0"\n[node]\n{node}\n{trees}')
    return file


def test_a_drop_in_lets_the_service_write_to_the_trees_only(unit: Path, tmp_path: Path, l2sync: Run) -> None:
    node = 'state_dir = "/srv/state"\ncontrol_socket = "/run/elsewhere/s"'
    file = configuration(tmp_path, "/srv/www", "/srv/a b%c/", "/home/x", node=node)
    code, text, _ = l2sync("harden", "--config", file, "--output", "-")
    assert code == 0
    assert setting("ReadWritePaths", text) == [
        '"-/srv/www"', '"-/srv/a b%%c"', '"-/home/x"', '"-/srv/state"', '"-/run/elsewhere"',
    ]  # fmt: skip
    assert setting("ProtectSystem", text) == ["strict"] and setting("ProtectHome", text) == ["read-only"]
    mounts = ["srv.mount", "srv-www.mount", r"srv-a\x20b\x25c.mount", "home.mount", "home-x.mount"]
    assert setting("Wants", text) == setting("After", text) == mounts and not setting("RequiresMountsFor", text)
    assert added(unit, text) == (0, "")
    assert added(unit, text + "ReadWritePaths=srv\n")[1] != "", "systemd reads it"
    added(unit, text)
    assert exposure(unit) < 2.6


def test_a_link_that_waits_for_the_drop_in_is_not_followed(tmp_path: Path, l2sync: Run) -> None:
    precious = tmp_path / "precious"
    precious.write_text("root's")
    for name in (".trees.conf.new", "trees.conf"):
        (tmp_path / name).symlink_to(precious)
    code, _, err = l2sync(
        "harden", "--config", configuration(tmp_path, "/srv/www"), "--output", tmp_path / "trees.conf"
    )
    assert code == 0, err
    assert precious.read_text() == "root's" and "ReadWritePaths" in (tmp_path / "trees.conf").read_text()


def test_homes_are_hidden_where_no_tree_is_in_one(tmp_path: Path, l2sync: Run) -> None:
    file = configuration(tmp_path, "/srv/www")
    assert setting("ProtectHome", l2sync("harden", "--config", file, "--output", "-")[1]) == ["tmpfs"]


def test_a_drop_in_that_lacks_a_tree_is_told(tmp_path: Path, l2sync: Run) -> None:
    place = tmp_path / "l2sync.service.d" / "trees.conf"
    assert list(unit_faults(load_config(configuration(tmp_path, "/srv/www")), place)) == []
    assert l2sync("harden", "--config", tmp_path / "l2sync.toml", "--output", place)[0] == 0
    assert list(unit_faults(load_config(tmp_path / "l2sync.toml"), place)) == []
    configuration(tmp_path, "/srv/www", "/srv/other")
    (fault,) = unit_faults(load_config(tmp_path / "l2sync.toml"), place)
    assert not fault.fatal and "cannot write to /srv/other" in str(fault) and "l2sync harden" in str(fault)
    assert l2sync("harden", "--config", tmp_path / "l2sync.toml", "--output", place)[0] == 0
    assert list(unit_faults(load_config(tmp_path / "l2sync.toml"), place)) == []
    assert sorted(path.name for path in place.parent.iterdir()) == ["trees.conf"]


def test_a_path_that_systemd_does_not_take_is_refused(tmp_path: Path, l2sync: Run) -> None:
    code, out, error = l2sync("harden", "--config", configuration(tmp_path, "/srv/a\\nb"), "--output", "-")
    assert (code, out) == (78, "") and "/srv/a\\nb" in error


def test_a_tree_that_the_service_has_another_of_is_told(tmp_path: Path) -> None:
    (fault,) = unit_faults(load_config(configuration(tmp_path, "/var/tmp/x")), tmp_path / "none")
    assert fault.key == "tree[1].path" and "its own /var/tmp" in fault.reason and not fault.fatal


def test_a_tree_that_is_read_only_for_the_service_is_told(tmp_path: Path, l2sync: Run) -> None:
    place = tmp_path / "l2sync.service.d" / "trees.conf"
    file = configuration(tmp_path, "/usr/share/doc", "/srv/www")
    (fault,) = unit_faults(load_config(file), place)
    assert fault.key == "tree[1].path" and "below /usr" in fault.reason and "l2sync harden" in fault.remedy
    l2sync("harden", "--config", file, "--output", place)
    assert list(unit_faults(load_config(file), place)) == []


_CONNECT = "import socket, sys; socket.socket(socket.AF_UNIX).connect(sys.argv[1])"


@pytest.mark.root
@pytest.mark.parametrize(("groups", "passes"), [([4242], True), ([], False)])
async def test_the_control_group_gets_through_to_the_socket_and_nobody_else(groups: list[int], passes: bool) -> None:
    # As systemd makes the runtime directory: root's, with the unit's mode. Not in tmp_path, which is root's alone.
    with tempfile.TemporaryDirectory(prefix="l2s-run-") as made:
        os.chmod(made, 0o755)
        runtime = Path(made) / "l2sync"
        runtime.mkdir()
        runtime.chmod(int(setting("RuntimeDirectoryMode")[0], 8))
        server = ControlServer(runtime / "control.sock", 4242, list)
        async with trio.open_nursery() as nursery:
            await nursery.start(server.serve)
            command = ["/usr/bin/python3", "-c", _CONNECT, str(server.path)]
            done = await trio.run_process(
                command, check=False, capture_stderr=True, user=12345, group=12345, extra_groups=groups
            )
            nursery.cancel_scope.cancel()
    assert (done.returncode == 0) == passes, done.stderr
