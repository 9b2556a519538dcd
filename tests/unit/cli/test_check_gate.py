"""`l2sync check` reports what keeps the gate from working, and each of its remedies mends that."""

from __future__ import annotations

import grp
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from l2sync.agent.config.errors import Fault
from l2sync.agent.config.file import load_config
from l2sync.cli.base.gate_settings import gate_faults, read_gate_settings
from l2sync.cli.setup.gate_service import gate_service_faults
from tests.rig.agents import wait
from tests.unit.gate.http.test_server import make_certificates

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
UNIT = (Path(__file__).parents[3] / "systemd/l2sync-gate.service").read_text()
GROUP = grp.getgrgid(1).gr_name


def configure(place: Path, gate: str = "", node: str = "") -> Path:
    file = place / "l2sync.toml"
    agent = '[cluster]\nname = "c"\nkey_file = "/k"\ninterface = "eth0"\n[[tree]]\nname = "t"\npath = "/t"\n'
    node += f'\ncontrol_socket = "{place}/sock"'
    file.write_text(f'{agent}[node]\n{node}\n[gate]\ntokens = "{place}/tokens"\n{gate}\n')
    file.chmod(0o644)
    return file


def follow(fault: Fault) -> None:
    """Run the command at the end of a remedy."""
    subprocess.run(["sh", "-ec", fault.remedy.rpartition(": ")[2]], check=True)


@pytest.mark.parametrize(
    ("content", "reason"),
    [("short", "16 letters"), ("# mine\n" + "a" * 32, "more than one line"), ("é" * 32, "not printable ASCII")],
)
@pytest.mark.system
def test_check_and_gate_refuse_a_token_alike(
    tmp_path: Path, l2sync: Run, agent: FakeAgent, content: str, reason: str
) -> None:
    (tmp_path / "a token").touch(0o600)
    (tmp_path / "a token").write_text(content)
    file = configure(tmp_path, f'token_file = "{tmp_path}/a token"')
    (fault,) = gate_faults(file)
    assert fault.key == "gate.token_file" and reason in fault.reason
    assert f"warning: {fault}" in l2sync("check", "--config", file)[2]
    assert l2sync("gate", "--config", file)[::2] == (78, f"l2sync: {fault.reason}; {fault.remedy}\n")
    follow(fault)
    assert not gate_faults(file) and read_gate_settings(file).token()


@pytest.mark.system
def test_a_weak_token_that_all_can_read_is_a_warning(tmp_path: Path, l2sync: Run) -> None:
    (tmp_path / "a token").write_text("passwordpassword")
    (tmp_path / "a token").chmod(0o644)
    file = configure(tmp_path, f'token_file = "{tmp_path}/a token"')
    weak, readable = gate_faults(file)
    assert "is weak" in weak.reason and "all users can read it (mode 0644)" in readable.reason
    said = l2sync("check", "--config", file)[2]
    assert f"warning: {weak}" in said and f"warning: {readable}" in said and "passwordpassword" not in said
    follow(weak)
    follow(readable)
    assert not gate_faults(file)


@pytest.mark.parametrize(
    ("key", "wrong", "reason"),
    [
        ("certificate", "none", "No such file"),
        ("certificate", "host.key", "it has no certificate"),
        ("ca", "host.key", "it has no certificate"),
        ("key", "ca.key", "key values mismatch"),
        ("key", "host.pem", "not a usable private key"),
    ],
)
def test_the_tls_file_at_fault_is_named(tmp_path: Path, key: str, wrong: str, reason: str) -> None:
    right = make_certificates(tmp_path).files()

    def faults(files: dict[str, str]) -> list[Fault]:
        return gate_faults(configure(tmp_path, "\n".join(f'{key} = "{file}"' for key, file in files.items())))

    (fault,) = faults(right | {key: str(tmp_path / wrong)})
    assert fault.key == f"gate.{key}" and reason in fault.reason
    assert not faults(right)


@pytest.mark.system
def test_a_key_with_a_passphrase_is_refused_without_a_prompt(tmp_path: Path) -> None:
    settings = make_certificates(tmp_path)
    key, pem = Path(settings.key), serialization.Encoding.PEM
    locked = serialization.load_pem_private_key(key.read_bytes(), None).private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"secret")
    )
    key.write_bytes(locked)
    (fault,) = gate_faults(configure(tmp_path, f'certificate = "{settings.certificate}"\nkey = "{key}"'))
    assert "passphrase" in fault.reason
    subprocess.run(["sh", "-ec", f"{fault.remedy.rpartition(': ')[2]} -passin pass:secret"], check=True)
    assert not gate_faults(configure(tmp_path, f'certificate = "{settings.certificate}"\nkey = "{key}.plain"'))


def test_damaged_tokens_and_a_missing_password_are_reported(tmp_path: Path) -> None:
    (tmp_path / "tokens").write_text("{")
    login = f'zookeeper = ["127.0.0.1:1"]\nzookeeper_user = "u"\nzookeeper_password_file = "{tmp_path}/password"'
    file = configure(tmp_path, f'[overlay]\ncoordinator = "zookeeper"\n{login}')
    file.write_text(file.read_text().replace("[cluster]", '[cluster]\nsegment = "rack1"'))
    assert [fault.key for fault in gate_faults(file)] == ["gate.tokens", "overlay.zookeeper_password_file"]
    (tmp_path / "tokens").unlink()
    (tmp_path / "password").write_text("secret")
    assert not gate_faults(file)


def test_settings_that_have_no_use_without_another_one_name_it(tmp_path: Path) -> None:
    nodes = '[overlay]\nforeign_nodes = ["127.0.0.1:5559"]\n'
    (fault,) = gate_faults(configure(tmp_path, nodes))
    assert (fault.key, fault.fatal) == ("overlay.zookeeper", False)
    nodes += 'zookeeper = ["127.0.0.1:1"]\n'
    assert not gate_faults(configure(tmp_path, nodes))
    (fault,) = gate_faults(configure(tmp_path, f'{nodes}coordinator = "zookeeper"'))
    assert (fault.key, fault.fatal) == ("cluster.segment", False)


def test_a_credential_of_the_service_is_not_expected_here(tmp_path: Path) -> None:
    assert not gate_faults(configure(tmp_path, 'token_file = "/run/credentials/l2sync-gate.service/none"'))


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that the gate's service would see, with that service enabled."""
    with tempfile.TemporaryDirectory(prefix="l2sync-", dir="/run") as name:
        made = Path(name)
        made.chmod(0o755)
        unit = UNIT.replace("Groups=l2sync", f"Groups={GROUP}")
        (made / "l2sync-gate.service").write_text(
            unit.replace("/l2sync gate", f"/l2sync gate --config {made}/l2sync.toml")
        )
        (made / "multi-user.target.wants").mkdir()
        (made / "multi-user.target.wants/l2sync-gate.service").symlink_to("../l2sync-gate.service")
        yield made


def service_faults(place: Path) -> list[Fault]:
    return list(gate_service_faults(load_config(place / "l2sync.toml"), [place]))


@pytest.mark.system
@pytest.mark.root
@pytest.mark.parametrize("node", ["", 'control_group = "root"'])
def test_a_gate_that_cannot_use_the_control_socket_is_reported(place: Path, node: str) -> None:
    configure(place, node=node)
    (fault,) = service_faults(place)
    assert "the gate cannot use the control socket" in fault.reason and not fault.fatal
    assert fault.remedy == "run: l2sync service enable gate"
    configure(place, node=f'control_group = "{GROUP}"')
    assert not service_faults(place)
    configure(place, node=node)
    (place / "multi-user.target.wants/l2sync-gate.service").unlink()
    assert not service_faults(place)


@pytest.mark.system
@pytest.mark.root
def test_what_the_gates_user_cannot_read_is_reported_until_it_can(place: Path) -> None:
    (place / "a b").mkdir(0o700)
    (place / "a b/token").touch(0o600)
    configure(place, f'token_file = "{place}/a b/token"', f'control_group = "{GROUP}"').chmod(0o600)
    for expected in (f"read {place}/l2sync.toml", f"enter {place}/a b", f"read {place}/a b/token"):
        fault = service_faults(place)[0]
        assert fault.reason == f"the gate's user cannot {expected}"
        follow(fault)
    assert not service_faults(place)


@pytest.mark.root
def test_a_file_that_systemd_hides_and_a_missing_group_are_reported(place: Path) -> None:
    with tempfile.NamedTemporaryFile(dir="/tmp") as token:
        configure(place, f'token_file = "{token.name}"', f'control_group = "{GROUP}"')
        assert "does not see /tmp" in service_faults(place)[0].reason
    (place / "l2sync-gate.service.d").mkdir()
    (place / "l2sync-gate.service.d/more.conf").write_text("[Service]\nSupplementaryGroups=no-such-group\n")
    assert service_faults(place)[0].remedy == "create it: groupadd --system no-such-group"


@pytest.mark.system
@pytest.mark.slow
def test_a_reload_of_the_gate_applies_a_renewed_token(tmp_path: Path, agent: FakeAgent) -> None:
    (tmp_path / "token").write_text("a" * 32)
    file = configure(tmp_path, f'listen = ["127.0.0.1:0"]\nbroker = []\ntoken_file = "{tmp_path}/token"')
    command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", file, "--socket", agent.path]
    with open(tmp_path / "log", "w") as log, subprocess.Popen(command, stderr=log) as gate:
        try:
            assert wait(lambda: "gate_started" in (tmp_path / "log").read_text())
            assert "the token is weak" in (tmp_path / "log").read_text()
            (tmp_path / "token").write_text("short")
            gate.send_signal(signal.SIGHUP)
            assert wait(lambda: "16 letters" in (tmp_path / "log").read_text())
            (tmp_path / "token").write_text("b" * 32)
            gate.send_signal(signal.SIGHUP)
            assert wait(lambda: (tmp_path / "log").read_text().count("gate_started") == 2)
        finally:
            gate.terminate()
