"""The settings of a witness, from a TOML file."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.table_reader import TableReader, read_text
from l2sync.agent.config.toml_text import parse_toml
from l2sync.base.addresses import is_loopback
from l2sync.gate.http.settings import HttpSettings

DEFAULT_FILE = Path("/etc/l2sync/witness.toml")
_REMEDIES = {
    "cluster": 'name the cluster as its hosts do, such as cluster = "web"',
    "state_dir": 'give an absolute path, such as state_dir = "/var/lib/l2sync-witness"',
    "listen": 'give a list of IP addresses with ports, such as listen = ["0.0.0.0:10000"]',
    "token_file": "give the path of the file with the token that the hosts have, too",
    "certificate": "give the path of this host's certificate (PEM)",
    "key": "give the path of the certificate's key (PEM)",
    "ca": "give the path of the certificate of your CA (PEM)",
    **dict.fromkeys(("foreign", "tokens", "certificates", "others", "names"), "remove it: a witness does not use it"),
}


class WitnessSettings(HttpSettings, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The keys of the file."""

    cluster: str
    """The name of the cluster, as its hosts have it."""
    listen: tuple[str, ...] = ("0.0.0.0:10000",)
    """The IP addresses and ports to listen on."""
    state_dir: str = "/var/lib/l2sync-witness"
    """The absolute path of the directory for the witness's log."""

    def faults(self) -> Iterator[tuple[str, str]]:
        """What can't work, each with its key."""
        yield from HttpSettings.faults(self)
        if not self.cluster:
            yield "cluster", "it is empty"
        if not Path(self.state_dir).is_absolute():
            yield "state_dir", f"{self.state_dir!r} is not an absolute path"
        here = all(is_loopback(address.rpartition(":")[0].strip("[]")) for address in self.listen)
        if not (self.token_file or self.ca or here):
            yield "token_file", "it is missing, and so is ca, so the witness would refuse all hosts"


def load_witness_settings(path: Path) -> WitnessSettings:
    """Read and check a file. Raises ConfigError."""
    remedy = 'write it, with cluster = "..." and token_file = "...", or run: l2sync service enable witness'
    return parse_witness_settings(read_text(path, remedy), path)


def parse_witness_settings(text: str, file: Path) -> WitnessSettings:
    """Check the text of a file. Raises ConfigError."""
    document = parse_toml(text, str(file))
    reader = TableReader(str(file), {}, _REMEDIES)
    settings = reader.section(WitnessSettings, "", document)
    if settings is not None:
        reader.check(settings, "", WitnessSettings.faults)
    if settings is None or reader.faults:
        raise ConfigError(reader.faults)
    return settings
