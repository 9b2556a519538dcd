"""This host's key file, changed together with its running agent."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from l2sync.agent.config.file import load_config
from l2sync.agent.host.key_file import KeyFile, read_key_file, replace_keys
from l2sync.agent.host.key_steps import load_steps
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.schema.status import Status

from .edit_lock import edit_lock
from .local_agent import LocalAgent


def import_line(source: str) -> str:
    """The shell command that takes the keys of the host ``source``."""
    return f"ssh {source} l2sync key export | l2sync key import"


class HostKeys:
    """The key file of an agent's configuration. All methods raise ConfigError, Failure, OSError."""

    def __init__(self, agent: LocalAgent) -> None:
        self.agent = agent
        self.config = load_config(agent.file)
        self.path = Path(self.config.cluster.key_file)
        self.file = read_key_file(self.path)

    @classmethod
    @contextmanager
    def locked(cls, agent: LocalAgent) -> Iterator[HostKeys]:
        """Read the key file, and keep other commands from changing it meanwhile."""
        with edit_lock(cls(agent).path):
            yield cls(agent)

    def valid_keys(self) -> dict[int, bytes]:
        """The keys that no setting of the quorum has dropped, the one in use first."""
        return load_steps(Path(self.config.node.state_dir)).apply(self.file.keys)

    def status(self) -> Status:
        """The agent's status. Without it, a step can't be known to be safe."""
        if (status := self.agent.status()) is None:
            reason = self.agent.waits_for or "start it: systemctl start l2sync"
            raise Failure(f"this step needs a running agent, to see the other hosts' keys; {reason}", Code.NO_AGENT)
        return status

    def replace(self, file: KeyFile) -> None:
        """Write the key file, and have a running agent reload. If it refuses, the former keys are put back."""
        target = self.path.resolve()  # or else the old key would stay in the file behind a symbolic link
        replace_keys(target, file)
        try:
            self.agent.reload()
        except Failure as refusal:
            if refusal.code is Code.NO_AGENT:
                raise  # it may have taken the keys, so the file keeps them too
            replace_keys(target, self.file)
            with suppress(Failure):
                self.agent.reload()  # so that the status reports no failed reload
            raise Failure([*refusal.message.split("\n"), f"{self.path} is unchanged"]) from None
        self.file = file
