"""RabbitMQ as a peer of `tools/bench queues`. It needs Debian's package, and the client pika."""

from __future__ import annotations

import json
import os
import subprocess
from functools import partial
from pathlib import Path

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPError

from l2sync.cli.demo.lab import Host, Lab
from tests.rig.agents import wait

_QUEUE = "bench"
_CONFIGURATION = """\
loopback_users = none
log.console = true
log.console.level = error
log.file = false
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.classic_config.nodes.1 = {first}
cluster_formation.classic_config.nodes.2 = {node}
"""
_PROGRAMS = Path("/usr/lib/rabbitmq/bin")
"""Those in the path become another user first, who has no access to our folder."""
_PATIENCE_S = 300


class OfRabbitmq:
    """Three members with a quorum queue. A message is confirmed when a majority has it on disk."""

    def __init__(self, lab: Lab, place: Path) -> None:
        self._hosts, self._place = lab.hosts, place
        self.processes: list[subprocess.Popen[bytes]] = []
        # The others join the first one. If they all began at once, each would wait for another.
        for some in (lab.hosts[:1], lab.hosts[1:]):
            for host in some:
                self._start(host)
            for host in some:
                if not wait(partial(self._answers, host), _PATIENCE_S):
                    raise OSError(f"RabbitMQ does not start: {(self._home(host) / 'log').read_text()[-2000:]}")
        with lab.hosts[0].entered():
            self._channel(0).queue_declare(_QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
        told = self._run(lab.hosts[0], "rabbitmqctl", "list_queues", "members", "--formatter=json").stdout
        members = json.loads(told)[0]["members"]
        assert len(members) == len(lab.hosts), f"only {members} keep the queue"

    def _start(self, host: Host) -> None:
        home = self._home(host)
        home.mkdir()
        names = {"first": _node(self._hosts[0]), "node": _node(host)}
        (home / "rabbitmq.conf").write_text(_CONFIGURATION.format(**names))
        (home / "plugins").write_text("[].\n")
        (home / ".erlang.cookie").write_text("bench")
        (home / ".erlang.cookie").chmod(0o400)
        with open(home / "log", "ab") as log:
            server = [_PROGRAMS / "rabbitmq-server"]
            self.processes.append(host.popen(server, env=self._environment(host), stdout=log, stderr=log))

    def _home(self, host: Host) -> Path:
        return self._place / f"rabbitmq{host.number}"

    def _environment(self, host: Host) -> dict[str, str]:
        home = self._home(host)
        return {
            **os.environ,
            "HOME": str(home),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_NODENAME": _node(host),
            "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "plugins"),
            "RABBITMQ_MNESIA_BASE": str(home / "data"),
            "RABBITMQ_LOG_BASE": str(home),
            "RABBITMQ_PID_FILE": str(home / "pid"),
        }

    def _run(self, host: Host, program: str, *words: str) -> subprocess.CompletedProcess[str]:
        command = [_PROGRAMS / program, "--quiet", *words]
        return host.run(command, env=self._environment(host), capture_output=True, text=True, check=True)

    def _answers(self, host: Host) -> bool:
        try:
            with host.entered():
                self._channel(host.number)
        except AMQPError, OSError:
            return False
        return True

    def _channel(self, member: int) -> BlockingChannel:
        """Open a connection of its own."""
        where = pika.ConnectionParameters(self._hosts[member].address, heartbeat=0)
        return pika.BlockingConnection(where).channel()

    def sender(self, member: int) -> _Sender:
        return _Sender(self._channel(member))

    def receiver(self, member: int) -> _Receiver:
        return _Receiver(self._channel(member))


def _node(host: Host) -> str:
    return f"rabbit@{host.address}"


class _Sender:
    def __init__(self, channel: BlockingChannel) -> None:
        self._channel = channel
        channel.confirm_delivery()

    def send(self, payload: bytes) -> None:
        """Returns when the message is confirmed."""
        self._channel.basic_publish("", _QUEUE, payload, mandatory=True)


class _Receiver:
    def __init__(self, channel: BlockingChannel) -> None:
        self._channel, self._tag = channel, 0
        channel.basic_qos(prefetch_count=1)
        self._messages = channel.consume(_QUEUE, inactivity_timeout=1)

    def receive(self) -> bytes:
        """Empty: there is none."""
        method, _, payload = next(self._messages)
        self._tag = method.delivery_tag if method else 0
        return payload or b""

    def free(self) -> None:
        self._channel.basic_ack(self._tag)
