"""Setting up a host for UDP: options, invitations, addresses, checks and drop-ins."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from l2sync.agent.config.file import Config, load_config
from l2sync.agent.host.known_peers import KNOWN_PEERS
from l2sync.agent.host.node_ids import NODES
from l2sync.cli.demo.lab import Lab, ip
from l2sync.cli.setup.host_addresses import own_addresses, udp_interfaces
from l2sync.cli.setup.invitation import InvitationError, InvitedUdp, armor, parse_invitation
from l2sync.cli.setup.socket_unit import installed_port, write_socket_drop_ins
from l2sync.cli.setup.udp_checks import socket_unit_faults
from l2sync.schema.requests import success

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
UNITS = Path(__file__).parents[3] / "systemd"


class Host:
    """The files of one host, and the commands for them."""

    def __init__(self, l2sync: Run, place: Path) -> None:
        self._l2sync, self.place, self.file = l2sync, place, place / "c.toml"
        (place / "www").mkdir(parents=True)

    @property
    def config(self) -> Config:
        return load_config(self.file)

    def run(self, line: str) -> tuple[int, str, str]:
        return self._l2sync(*line.split(), "--config", self.file)

    def init(self, options: str) -> tuple[int, str, str]:
        is_new = not self.file.exists()
        result = self.run(f"init --cluster web --key-file {self.place}/key --tree www={self.place}/www {options}")
        if is_new and self.file.exists():
            self.edit("[node]", f'[node]\nstate_dir = "{self.place}/state"\ncontrol_socket = "{self.place}/s"')
        return result

    def join(self, inviter: Host, options: str = "") -> tuple[int, str, str]:
        address = "--address 192.0.2.1" * inviter.config.cluster.uses_udp
        (self.place / "invitation").write_text(inviter.run(f"invite {address}")[1])
        return self.init(f"--invite {self.place}/invitation --interface lo {options}")

    def edit(self, old: str, new: str) -> None:
        self.file.write_text(self.file.read_text().replace(old, new))


@pytest.fixture
def first(l2sync: Run, tmp_path: Path) -> Host:
    return Host(l2sync, tmp_path / "a")


@pytest.fixture
def second(l2sync: Run, tmp_path: Path) -> Host:
    return Host(l2sync, tmp_path / "b")


@pytest.mark.parametrize("option", ["--udp", "--port 7000", "--peer 192.0.2.1"])
def test_each_option_chooses_udp_and_needs_no_interface(first: Host, option: str) -> None:
    status, out, _ = first.init(option)
    assert status == 0 and first.config.cluster.transport == "udp"
    assert f"reach UDP port {first.config.cluster.port}" in out


@pytest.mark.parametrize("option", ["--port 0", "--peer a,b", "--peer 0.0.0.0", "--peer web1:70000"])
def test_a_bad_option_writes_nothing(first: Host, option: str) -> None:
    assert first.init(option)[0] == 64 and not first.file.exists()


def test_an_invitation_has_own_configured_and_remembered_addresses(first: Host) -> None:
    first.init("--port 7000 --peer web2.example.org --peer 127.0.0.1:1")
    (state := first.place / "state").mkdir()
    KNOWN_PEERS.save(state, ["[2001:db8::3]:9", "192.0.2.1:7000", "[fe80::1%2]:7000", "damaged!"])
    peers = ("192.0.2.1:7000", "web2.example.org:7000", "[2001:db8::3]:9")
    assert parse_invitation(first.run("invite --address 192.0.2.1")[1].encode()).udp == InvitedUdp(
        ("udp",), 7000, peers
    )


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", (("ethernet", "udp"), 7000, ("192.0.2.1",))),
        ("--udp --port 5560 --peer web1", ("udp", 5560, ("web1:7000", "192.0.2.1:7000"))),
    ],
)
def test_a_new_host_follows_the_invitation(first: Host, second: Host, options: str, expected: object) -> None:
    first.init("--port 7000 --interface lo")
    first.edit('"udp"', '["ethernet", "udp"]')
    for repeated in (options, options, ""):
        assert second.join(first, repeated)[0] == 0
        cluster = second.config.cluster
        assert (cluster.transport, cluster.port, cluster.peers) == expected


def test_an_ethernet_invitation_has_only_the_fields_of_0_2_0(first: Host, second: Host) -> None:
    first.init("--interface lo")
    data = json.loads(msgspec.json.encode(parse_invitation(first.run("invite")[1].encode())))
    assert data.keys() == {"cluster", "keys", "trees", "ethertype"}
    for status, _, err in (second.join(first, "--udp"), first.run("invite --address web1")):
        assert status == 64 and "l2sync init --udp --start" in err
    for wrong in ({"transports": []}, {"port": 0}, {"peers": ["a b"]}):
        data["udp"] = {"transports": ["udp"], "port": 1, **wrong}
        with pytest.raises(InvitationError, match="does not accept"):
            parse_invitation("".join(armor(json.dumps(data).encode())).encode())


def test_only_a_host_that_is_alone_is_switched_to_udp(first: Host, second: Host, agent: FakeAgent) -> None:
    first.init("--interface lo")
    second.join(first)
    second.edit(f'"{second.place}/s"', f'"{agent.path}"  # mine')
    first.edit("[cluster]", '[cluster]\ntransport = "udp"\nport = 7000')
    agent.answer = lambda query: success({"attendance": {"here": 1}})
    assert second.join(first)[0] == 0
    status, _, err = second.join(first, "--udp")
    assert status == 1 and '["ethernet", "udp"]' in err and not second.config.cluster.uses_udp
    agent.answer = lambda query: success({})
    assert 'set cluster.transport = "udp"' in second.join(first)[1]
    assert second.config.cluster.port == 7000 and "# mine" in second.file.read_text()


def test_a_member_whose_agent_is_stopped_is_not_switched_to_udp(first: Host, second: Host) -> None:
    first.init("--interface lo")
    second.join(first)
    first.edit("[cluster]", '[cluster]\ntransport = "udp"')
    (state := second.place / "state").mkdir(exist_ok=True)
    NODES.save(state, {"another": 1})
    assert second.join(first, "--udp")[0] == 1 and not second.config.cluster.uses_udp


def test_peers_keep_their_port_when_this_host_gets_another(first: Host, second: Host) -> None:
    first.init("--udp")
    second.join(first)
    second.join(first, "--port 6000")
    assert second.config.cluster.peers == ("192.0.2.1:5560",)


def test_no_invitation_names_a_loopback_address(first: Host) -> None:
    first.init("--udp")
    assert first.run("invite --address 127.0.0.1")[:2] == (64, "")


@pytest.mark.root
def test_check_takes_any_interface_and_warns_of_a_taken_port(first: Host) -> None:
    with Lab(1) as lab, lab.hosts[0].entered(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", 0))
        first.init(f"--interface lo --port {other.getsockname()[1]}")
        keys = {fault["key"] for fault in json.loads(first.run("check --json")[1])["faults"]}
    assert "cluster.port" in keys and keys.isdisjoint({"cluster.interface", "CAP_NET_RAW"})


def test_the_drop_ins_follow_the_configuration(first: Host, tmp_path: Path) -> None:
    first.init("--udp")
    directories = (tmp_path / "units", UNITS)
    for change, port in (({}, 5560), ({"port": 7000}, 7000), ({"transport": "ethernet"}, None)):
        config = replace(first.config, cluster=replace(first.config.cluster, **change))
        (fault,) = socket_unit_faults(config, directories)
        assert "l2sync service enable agent" in fault.remedy
        assert [write_socket_drop_ins(config.cluster, directories[0]) for _ in range(2)] == [True, False]
        assert installed_port(directories) == port and not list(socket_unit_faults(config, directories))
    assert not list(directories[0].iterdir())


@pytest.mark.root
def test_addresses_and_the_choice_of_an_interface() -> None:
    with Lab(1, addresses=True) as lab, lab.hosts[0].entered():
        ip(lab.hosts[0].namespace, "link add docker0 type veth peer name vpn0", "addr add 172.17.0.1/16 dev docker0")
        ip(lab.hosts[0].namespace, "addr add 10.77.0.99/16 dev eth0")  # a floating address
        assert own_addresses() == {"10.77.0.1": "eth0"} and udp_interfaces([]) == ["eth0"]
        ip(
            lab.hosts[0].namespace,
            "link set vpn0 up",
            "link set docker0 up",
            "addr add 10.8.0.1 peer 10.8.0.2 dev vpn0",
        )
        assert own_addresses(["vpn0"]) == {"10.8.0.1": "vpn0"} and len(own_addresses()) == 2
        assert udp_interfaces(["10.8.0.2", "web1", "192.0.2.1"]) == ["vpn0"]
        assert udp_interfaces([]) == udp_interfaces(["10.8.0.2", "10.77.0.2"]) == []
