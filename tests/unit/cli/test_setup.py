"""keygen, init and check."""

from __future__ import annotations

import grp
import json
import os
import shlex
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import structs

from l2sync.agent.config import host_identity
from l2sync.agent.config.errors import Fault
from l2sync.agent.config.file import load_config, parse_config
from l2sync.agent.config.hooks import parse_hooks
from l2sync.agent.config.template import configuration_text
from l2sync.agent.host.key_file import read_keys, write_key
from l2sync.cli.base.gate_settings import read_gate_settings
from l2sync.cli.setup import check, host_plan, init, next_steps
from l2sync.cli.setup.host_checks import host_faults
from tests.rig.full_config import FULL_CONFIG

from .unprivileged import COMMAND as UNPRIVILEGED

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def flags(tmp_path: Path) -> list[str]:
    (tmp_path / "www").mkdir()
    files = ["--config", f"{tmp_path}/etc/l2sync.toml", "--key-file", f"{tmp_path}/etc/cluster.key"]
    return [*files, "--cluster", "web", "--interface", "lo", "--tree", f"www={tmp_path}/www"]


def test_a_new_key_is_for_its_owner_only(l2sync: Run, tmp_path: Path) -> None:
    former = os.umask(0)
    try:
        assert l2sync("keygen", tmp_path / "key")[0] == 0
    finally:
        os.umask(former)
    assert (tmp_path / "key").stat().st_mode & 0o7777 == 0o600
    assert len(read_keys(tmp_path / "key")) == 1


def test_a_key_is_never_overwritten(l2sync: Run, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("precious")
    status, out, err = l2sync("keygen", tmp_path / "key")
    assert (status, out) == (1, "")
    assert "is not overwritten" in err
    assert (tmp_path / "key").read_text() == "precious"


def test_a_key_where_none_can_be_is_told(l2sync: Run, tmp_path: Path) -> None:
    assert l2sync("keygen", tmp_path / "none" / "key")[::2] == (
        1,
        f"l2sync: {tmp_path}/none/key: No such file or directory\n",
    )


def test_init_writes_a_sound_configuration_and_a_key(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    status, out, _ = l2sync("init", *flags)
    assert status == 0
    config = load_config(tmp_path / "etc/l2sync.toml")
    assert (config.cluster.name, config.cluster.interface) == ("web", "lo")
    assert [(tree.name, tree.path) for tree in config.trees] == [("www", f"{tmp_path}/www")]
    assert len(read_keys(Path(config.cluster.key_file))) == 1
    assert "on each other host" in out


@pytest.mark.parametrize(
    ("booted", "ending"), [(True, "--start --privileged"), (False, "--privileged\n    l2sync run")]
)
def test_the_join_line_has_start_only_under_systemd(
    l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch, booted: bool, ending: str
) -> None:
    monkeypatch.setattr(next_steps, "is_booted", lambda: booted)
    out = l2sync("init", *flags, "--privileged")[1]
    assert out.endswith(f" l2sync invite --config {flags[1]} | l2sync init --invite - {ending}\n")


def test_init_keeps_a_key_that_was_copied_here(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    (tmp_path / "etc").mkdir()
    (tmp_path / "www/file").write_text("")
    l2sync("keygen", tmp_path / "etc/cluster.key")
    before = (tmp_path / "etc/cluster.key").read_bytes()
    status, out, _ = l2sync("init", *flags)
    assert status == 0 and (tmp_path / "etc/cluster.key").read_bytes() == before
    assert f"{tmp_path}/www: its files will be merged with those of the other hosts" in out
    here, _, there = out.partition("on each other host")
    assert "l2sync join --preview www" in here and "--invite" in there


@pytest.mark.system
@pytest.mark.root
@pytest.mark.parametrize("mode", [0o755, 0o700], ids=["the file", "its directory"])
def test_a_user_who_may_not_read_the_key_is_told_so_and_not_of_an_option(mode: int) -> None:
    with tempfile.TemporaryDirectory(prefix="l2s-init-") as place:
        write_key(Path(place, "key"))
        for owned in (Path(place, "key"), place):
            os.chown(owned, 12345, 12345)
        os.chmod(place, mode)
        flags = ["--config", f"{place}/c.toml", "--key-file", f"{place}/key", "--cluster", "web", "--interface", "lo"]
        command = [*UNPRIVILEGED, "init", *flags, "--tree", "www=/srv/www"]
        done = subprocess.run(command, check=False, capture_output=True, text=True)
    assert done.returncode and "--key-file" not in done.stderr and "Traceback" not in done.stderr
    assert f"{place}/key: " in done.stderr and "ermission denied" in done.stderr


def test_init_overwrites_no_configuration(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    assert l2sync("init", *flags)[0] == 0
    before = Path(flags[1]).read_bytes()
    status, _, err = l2sync("init", *flags[:-1], f"other={tmp_path}/other")
    assert status == 1 and "l2sync tree add other " in err
    assert l2sync("init", *flags, "--key-file", tmp_path / "missing")[0] == 78
    assert Path(flags[1]).read_bytes() == before and not (tmp_path / "missing").exists()


def test_init_makes_nothing_of_what_cannot_be(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    assert l2sync("init", *flags, "--tree", f"www={tmp_path}/www/inner")[0] == 78
    assert not (tmp_path / "etc").exists()


def test_init_names_what_it_cannot_ask_for(l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: False, raising=False)
    monkeypatch.setattr(init, "likely_interfaces", lambda: ["eth0", "eth1"])
    at = flags.index("--interface")
    status, _, err = l2sync("init", *flags[:at], *flags[at + 2 :])
    assert status == 64
    assert "--interface is missing" in err and "eth0, eth1" in err


def test_init_names_the_interfaces_that_there_are_where_one_is_named_that_is_not(
    l2sync: Run, tmp_path: Path, flags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(init, "ethernet_interfaces", lambda: ["eth0", "eth1"])
    at = flags.index("--interface") + 1
    for name in ("eth9", ".", "../net/lo", "/"):
        status, out, err = l2sync("init", *flags[:at], name, *flags[at + 1 :])
        assert (status, out) == (64, "")
        assert err.startswith(f"l2sync init: this host has no interface {name}; its Ethernet interfaces: eth0, eth1\n")
        assert not (tmp_path / "etc").exists()


def test_the_only_interface_is_taken_and_named(l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True, raising=False)
    monkeypatch.setattr(init, "likely_interfaces", lambda: ["eth7"])
    at = flags.index("--interface")
    status, out, _ = l2sync("init", *flags[:at], *flags[at + 2 :])
    assert status == 0 and "for the interface eth7\n" in out
    assert load_config(Path(flags[1])).cluster.interface == "eth7"


def test_init_tells_of_directories_that_are_missing_or_hold_something(
    l2sync: Run, tmp_path: Path, flags: list[str]
) -> None:
    (tmp_path / "www/file").write_text("")
    status, out, _ = l2sync("init", *flags, "--tree", f"new={tmp_path}/a new one")
    assert status == 0
    assert f"{tmp_path}/www: its files will be sent to the other hosts" in out
    assert f"{tmp_path}/a new one does not exist yet" in out
    assert f"mkdir -p '{tmp_path}/a new one'\n" in out


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A host's /etc, elsewhere."""
    etc = tmp_path / "host/etc"
    (etc / "nginx").mkdir(parents=True)
    for name in ("hostname", "passwd"):
        (etc / name).write_text("")
    monkeypatch.setattr(host_identity, "OF_A_HOST", (f"{etc}/hostname", f"{etc}/passwd", f"{etc}/shadow"))
    return etc


def test_a_tree_that_makes_all_hosts_one_is_refused(l2sync: Run, flags: list[str], host: Path) -> None:
    flags[-1] = f"etc={host}"
    status, _, err = l2sync("init", *flags)
    assert status == 78 and not Path(flags[1]).exists()
    assert (
        f"it contains files of this host's identity: {host}/hostname, {host}/passwd;" in err and "allow_identity" in err
    )
    assert l2sync("init", *flags, "--allow-identity")[0] == 0
    config = load_config(Path(flags[1]))
    assert not [*host_identity.identity_faults(config)]
    config = structs.replace(config, trees=(structs.replace(config.trees[0], allow_identity=False),))
    assert [fault.fatal for fault in host_faults(config) if "this host's identity" in fault.reason] == [True]


def test_what_is_ignored_or_beside_a_tree_makes_no_host_another(l2sync: Run, flags: list[str], host: Path) -> None:
    (host.parent / "link").symlink_to(host)
    for path, ignored, refused in (
        (host / "nginx", (), False),
        (host.parent / "link", (), True),
        (host, ("/hostname",), True),
        (host, ("/hostname", "passwd"), False),
        (host.parent, ("etc/",), False),
    ):
        text = configuration_text("c", "/k", "eth0", None, [("t", str(path))])
        config = parse_config(text, "/c")
        config = structs.replace(config, trees=(structs.replace(config.trees[0], ignore=ignored),))
        assert bool([*host_identity.identity_faults(config)]) == refused, (path, ignored)


def test_the_agents_own_files_are_no_trees(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    (tmp_path / "etc").mkdir()
    status, _, err = l2sync("init", *flags, "--tree", f"l2sync={tmp_path}/etc")
    assert status == 78 and f"{tmp_path}/etc/l2sync.toml, {tmp_path}/etc/cluster.key" in err


@pytest.mark.parametrize("tree", ["www", "=/srv", "www="])
def test_a_tree_is_named_with_its_path(l2sync: Run, flags: list[str], tree: str) -> None:
    assert l2sync("init", *flags, "--tree", tree)[0] == 64


def test_names_with_quotes_survive_the_configuration(tmp_path: Path) -> None:
    name = 'a "quoted" \\ näme'
    (tmp_path / "c").write_text(configuration_text(name, "/k", "eth0", name, [("t", '/srv/"x"\\')]))
    config = load_config(tmp_path / "c")
    assert (config.cluster.name, config.node.name, config.trees[0].path) == (name, name, '/srv/"x"\\')


def test_a_file_with_the_keys_of_all_tables_is_read_by_agent_gate_and_hooks(tmp_path: Path) -> None:
    (tmp_path / "c").write_text(FULL_CONFIG)
    config = load_config(tmp_path / "c")
    assert (config.trees[0].ignore, config.node.control_group) == (("*.swp", "cache/"), "l2sync")
    assert read_gate_settings(tmp_path / "c").certificates == {"alice": "read"}
    (hook,) = parse_hooks(FULL_CONFIG, "c")
    assert (hook.tree, hook.name, hook.run) == ("t", "nginx", ("systemctl", "reload", "nginx"))


@pytest.mark.parametrize("exists", [False, True])
def test_init_opens_the_socket_to_the_gates_group_if_that_exists(
    l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch, exists: bool
) -> None:
    group = grp.getgrgid(0).gr_name if exists else "no-such-group"
    monkeypatch.setattr(host_plan, "CONTROL_GROUP", group)
    assert l2sync("init", *flags)[0] == 0
    assert load_config(Path(flags[1])).node.control_group == (group if exists else "")
    assert read_gate_settings(Path(flags[1])).broker == ()


@pytest.mark.parametrize(("mebibytes", "limit"), [(500, "50M"), (4, "1M"), (20_000, "1G"), (0, "1G")])
def test_kept_versions_take_a_tenth_of_a_small_file_system(
    l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch, mebibytes: int, limit: str
) -> None:
    monkeypatch.setattr(os, "statvfs", lambda path: os.statvfs_result((4096, 4096, mebibytes * 256, *[0] * 7)))
    assert l2sync("init", *flags)[0] == 0
    assert load_config(Path(flags[1])).trees[0].keep_versions_size == limit


def test_a_fault_of_the_gate_is_a_warning_because_the_agent_runs_all_the_same(
    l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(check, "host_faults", lambda config: [])
    l2sync("init", *flags)
    file = Path(flags[1])
    file.write_text(file.read_text().replace("[gate]", '[gate]\nothers = "all"'))
    status, out, err = l2sync("check", "--config", file)
    assert status == 0 and "no faults" in out
    assert "warning" in err and "gate.others: invalid enum value 'all'; write others" in err


def test_check_says_that_all_is_well(l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "host_faults", lambda config: [])
    l2sync("init", *flags)
    status, out, err = l2sync("check", "--config", flags[1])
    assert (status, err) == (0, "")
    assert "no faults" in out


def test_check_tells_of_hooks_and_of_their_faults(
    l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(check, "host_faults", lambda config: [])
    l2sync("init", *flags)
    file = Path(flags[1])
    with open(file, "a") as more:
        more.write('[[hook]]\nname = "x"\nrun = ["true"]\n')
    status, out, err = l2sync("check", "--config", file)
    assert (status, err) == (0, "") and out.endswith("\n  hook x: runs as root after batch\n")
    file.write_text(file.read_text().replace('run = ["true"]', 'run = "true"'))
    status, out, err = l2sync("check", "--config", file)
    assert status == 0 and "hook[1].run: it must be a list of words, since no shell runs it; write" in err
    assert "no faults that stop the agent, but see the warnings" in out
    assert out.endswith("\n  no hook runs until the error in [[hook]] above is corrected\n")


def test_check_tells_a_warning_and_goes_on(l2sync: Run, flags: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    warning = Fault("f", "k", "is small", "make it large", fatal=False)
    monkeypatch.setattr(check, "host_faults", lambda config: [warning])
    l2sync("init", *flags)
    assert l2sync("check", "--config", flags[1])[::2] == (0, "warning: f: k: is small; make it large\n")


def test_programs_hear_of_faults_and_trees_in_json(
    l2sync: Run, tmp_path: Path, flags: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    warning = Fault("f", "k", "is small", "make it large", fatal=False)
    monkeypatch.setattr(check, "host_faults", lambda config: [warning])
    l2sync("init", *flags)
    status, out, err = l2sync("check", "--json", "--config", flags[1])
    told = json.loads(out)
    assert (status, err, told["ok"], told["config"]) == (0, "", True, flags[1])
    assert told["faults"] == [
        {"file": "f", "key": "k", "reason": "is small", "remedy": "make it large", "fatal": False}
    ]
    assert [(tree["name"], tree["path"]) for tree in told["trees"]] == [("www", f"{tmp_path}/www")]
    file = Path(flags[1])
    file.write_text(file.read_text().replace("interface =", "interfase ="))
    status, out, err = l2sync("check", "--json", "--config", file)
    told = json.loads(out)
    assert (status, err, told["ok"], told["trees"]) == (1, "", False, [])
    assert "cluster.interfase" in [fault["key"] for fault in told["faults"]] and told["faults"][0]["fatal"]


def test_check_names_all_that_is_wrong_with_the_host(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    l2sync("init", *flags)
    config = Path(flags[1])
    config.write_text(config.read_text().replace('"lo"', '"nosuch0"'))
    (tmp_path / "etc/cluster.key").chmod(0o644)
    (tmp_path / "www").rmdir()
    status, _, err = l2sync("check", "--config", flags[1])
    assert status == 1
    assert "cluster.interface: there is no interface nosuch0" in err
    assert "chmod 600" in err
    assert f"tree[1].path: {tmp_path}/www: No such file or directory; mkdir -p" in err


def test_check_names_the_nearest_known_key(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    l2sync("init", *flags)
    file = Path(flags[1])
    file.write_text(file.read_text().replace("interface =", "interfase ="))
    status, _, err = l2sync("check", "--config", file)
    assert status == 1
    assert 'cluster.interfase: this key is unknown; did you mean "interface"?' in err


def test_loopback_is_no_ethernet(l2sync: Run, flags: list[str]) -> None:
    l2sync("init", *flags)
    faults = host_faults(load_config(Path(flags[1])))
    assert "lo is not an Ethernet interface" in [fault.reason for fault in faults]


def test_a_file_is_no_tree(l2sync: Run, tmp_path: Path, flags: list[str]) -> None:
    l2sync("init", *flags)
    (tmp_path / "www").rmdir()
    (tmp_path / "www").write_text("")
    faults = host_faults(load_config(Path(flags[1])))
    assert f"{tmp_path}/www is not a directory" in [fault.reason for fault in faults]


def warned(flags: list[str], about: Path) -> list[str]:
    told = [fault.reason for fault in host_faults(load_config(Path(flags[1]))) if not fault.fatal]
    return [reason for reason in told if "can rename" in reason and str(about) in reason]


@pytest.mark.root
def test_the_remedy_for_a_root_names_one_directory_whatever_it_is_called(l2sync: Run, tmp_path: Path) -> None:
    root = tmp_path / "a b; touch c"
    root.mkdir()
    os.chown(root, 12345, -1)
    where = ["--config", f"{tmp_path}/c.toml", "--key-file", f"{tmp_path}/key", "--cluster", "web", "--interface", "lo"]
    assert l2sync("init", *where, "--tree", f"www={root}")[0] == 0
    (remedy,) = (fault.remedy for fault in host_faults(load_config(tmp_path / "c.toml")) if "rename" in fault.reason)
    assert shlex.split(remedy.split(" && ")[0]) == ["chown", "root:", str(root)]


@pytest.mark.root
@pytest.mark.parametrize(
    ("owner", "mode", "who"),
    [
        (0, 0o755, None),
        (0, 0o1777, None),
        (0, 0o775, "group "),
        (0, 0o777, "every user"),
        (12345, 0o755, "user 12345"),
        (12345, 0o1700, "user 12345"),
    ],
)
@pytest.mark.parametrize("above", [False, True])
def test_check_warns_of_a_root_in_which_others_may_rename(
    l2sync: Run, tmp_path: Path, flags: list[str], owner: int, mode: int, who: str | None, above: bool
) -> None:
    l2sync("init", *flags)
    place = tmp_path if above else tmp_path / "www"
    os.chown(place, owner, -1)
    place.chmod(mode)
    found = warned(flags, tmp_path / "www")
    assert [told.startswith(who or "-") for told in found] == ([True] if who else [])
    assert all(("so replace" if above else ".l2syncignore") in told for told in found)


def test_a_preview_without_an_interface_is_refused(l2sync: Run, tmp_path: Path) -> None:
    write_key(tmp_path / "key")
    settings = {"cluster": {"segment": "cloud"}, "node": {"control_socket": f"{tmp_path}/s"}}
    text = configuration_text("web", str(tmp_path / "key"), [], "web1", [("www", f"{tmp_path}/www")], settings=settings)
    (tmp_path / "l2sync.toml").write_text(text)
    status, _, err = l2sync("join", "--preview", "www", "--config", tmp_path / "l2sync.toml")
    assert status == 1 and "this host has no interface" in err
