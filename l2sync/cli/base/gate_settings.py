"""Reads the settings of this host's gate: the sections [gate] and [overlay] in the agent's configuration."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.table_reader import TableReader, read_text
from l2sync.agent.config.toml_text import parse_toml

from .exit_codes import Code, Failure

if TYPE_CHECKING:
    from l2sync.bridge.settings import OverlaySettings
    from l2sync.gate.http.settings import GateSettings

_Section = TypeVar("_Section", "GateSettings", "OverlaySettings")

_GATE_PACKAGES = ("hypercorn", "h11", "starlette", "httpx2", "prometheus_client", "zmq", "kazoo")
_CREDENTIALS = "/run/credentials/"
"""Where systemd puts a service's credentials, only while it runs, and perhaps for it alone."""
_REMEDIES = {
    "cluster.segment": 'name this host\'s segment, such as segment = "rack1", or remove coordinator',
    "gate": "write it as a table, beginning with [gate]",
    "gate.listen": 'give a list of IP addresses with ports, such as listen = ["0.0.0.0:10000"]',
    "gate.token_file": "give the path of the file with the token that all your hosts have",
    "gate.certificate": "give the path of this host's certificate (PEM)",
    "gate.key": "give the path of the certificate's key (PEM)",
    "gate.ca": "give the path of the certificate of your CA (PEM)",
    "gate.foreign": 'give a list of URLs, such as foreign = ["http://10.0.0.9:9000"]',
    "gate.tokens": "remove it, or give the path of the file that l2sync token writes",
    "gate.certificates": 'give a role (read, operate, admin) to each name, such as certificates = { alice = "read" }',
    "gate.others": 'write others = "none" or "read"',
    "gate.names": 'give a list of names, such as names = ["web1.example"]',
    "gate.origins": 'give a list of sites, such as origins = ["https://admin.example"]',
    "gate.members": 'give the URL of each host, such as members = { web1 = "http://10.0.0.1:10000" }',
    "gate.groups": 'give a list of names, such as groups = ["cluster1"]',
    "gate.workloads": 'give a list of engines (process, systemd, libvirt), such as workloads = ["process"]',
    "gate.workload_users": 'give a list of user names, such as workload_users = ["www-data"]',
    "gate.broker": 'give a list of IP addresses with ports, such as broker = ["127.0.0.1:8080"], or [] for none',
    "gate.allow_commands": 'give a list of command lines, such as allow_commands = ["/usr/local/bin/backup now"]',
    "gate.compat_clients": 'give each client\'s address a role, such as compat_clients = { "10.0.0.7" = "operate" }',
    "overlay": "write it as a table, beginning with [overlay]",
    "overlay.listen": 'give a list of IP addresses with ports, such as listen = ["10.0.1.5:5557"], or [] for none',
    "overlay.overlords": 'give a list of IP addresses with ports, such as overlords = ["10.0.1.5:5557"]',
    "overlay.clients": 'give a list of IP addresses with ports, such as clients = ["127.0.0.1:5556"], or [] for none',
    "overlay.foreign_nodes": 'give a list of IP addresses with ports, such as foreign_nodes = ["10.0.1.5:5559"]',
    "overlay.foreign_clients": 'give a list of IP addresses with ports, such as foreign_clients = ["10.0.1.5:5560"]',
    "overlay.coordinator": 'write coordinator = "quorum" or "zookeeper"',
    "overlay.zookeeper": 'give the servers of ZooKeeper, such as zookeeper = ["10.0.1.9:2181"]',
    "overlay.zookeeper_root": 'give a path that does not end with a slash, such as zookeeper_root = "/l2sync"',
    "overlay.zookeeper_user": "give the user's name, or remove zookeeper_password_file",
    "overlay.zookeeper_password_file": "give the path of the file with the user's password, or remove zookeeper_user",
    "overlay.zookeeper_sasl": "write true or false",
    "overlay.session_s": "give a whole number of seconds from 2 to 600, such as session_s = 10",
    "overlay.max_rate": 'give bits per second, 1Mbit at least, such as max_rate = "50Mbit" (kbit, Mbit or Gbit)',
}


def missing_package(error: ModuleNotFoundError) -> Failure:
    """The error for a missing package of the extra `gate`, with the command that installs it into this copy."""
    from l2sync.system.installation import Installation  # slow to import

    name = (error.name or "").partition(".")[0]
    reason = f"the package {name} is not installed; to add the gate's packages, run:"
    return Failure([reason, f"    {Installation.current().install_command('gate')}"], Code.CONFIG)


def require_gate_packages() -> None:
    """Check that the extra `gate` is installed, without importing it. Raises the Failure of `missing_package`."""
    for name in _GATE_PACKAGES:
        if find_spec(name) is None:
            raise missing_package(ModuleNotFoundError(name=name))


def read_gate_settings(file: Path) -> GateSettings:
    """Read and check the section [gate]. Without it, or without the default file, all settings are the defaults.

    Raises ConfigError.
    """
    from l2sync.gate.http.settings import GateSettings  # few commands need it

    return _section(_document(file), file, "gate", GateSettings)


def parse_gate_settings(text: str, file: Path) -> GateSettings:
    """Check the section [gate] in the text of a configuration. Raises ConfigError."""
    from l2sync.gate.http.settings import GateSettings

    return _section(parse_toml(text, str(file)), file, "gate", GateSettings)


def read_overlay_settings(file: Path) -> OverlaySettings:
    """Read and check the section [overlay], as `read_gate_settings` does with its own. Raises ConfigError."""
    from l2sync.bridge.settings import OverlaySettings

    return _section(_document(file), file, "overlay", OverlaySettings)


def parse_overlay_settings(text: str, file: Path) -> OverlaySettings:
    """Check the section [overlay] in the text of a configuration. Raises ConfigError."""
    from l2sync.bridge.settings import OverlaySettings

    return _section(parse_toml(text, str(file)), file, "overlay", OverlaySettings)


def _document(file: Path) -> Mapping[str, Any]:
    """The parsed file; empty if it is the default one, and missing. Raises ConfigError."""
    if file == DEFAULT_CONFIG and not file.exists():
        return {}
    return parse_toml(read_text(file, "create it with l2sync init"), str(file))


def _section(document: Mapping[str, Any], file: Path, name: str, kind: type[_Section]) -> _Section:
    reader = TableReader(str(file), {name: kind}, _REMEDIES)
    settings = reader.section(kind, name, document.get(name, {}))
    if settings is not None:
        reader.check(settings, name, kind.faults)
    if settings is None or reader.faults:
        raise ConfigError(reader.faults)
    return settings


def gate_faults(file: Path) -> list[Fault]:
    """The faults of both sections, and of the files that they name. The agent runs all the same."""
    found = list[Fault]()
    for find in (_http_faults, _overlay_faults):
        try:
            found += find(file)
        except ConfigError as error:
            found += [Fault(one.file, one.key, one.reason, one.remedy, fatal=False) for one in error.faults if one.key]
    return found


def _http_faults(file: Path) -> Iterator[Fault]:
    from l2sync.gate.http.tokens import read_tokens

    settings = read_gate_settings(file)
    for key, reason in settings.warnings():
        yield Fault(str(file), f"gate.{key}", reason, _REMEDIES[f"gate.{key}"], fatal=False)
    for reason, remedy in settings.token_warnings():
        yield Fault(str(file), "gate.token_file", reason, remedy, fatal=False)
    yield from _file_faults(file, "gate", settings.token, settings.client_tls)
    try:
        read_tokens(Path(settings.tokens))
    except (OSError, ValueError) as error:
        reason = f"the gate accepts no token of {settings.tokens}: {getattr(error, 'strerror', None) or error}"
        yield Fault(str(file), "gate.tokens", reason, "copy it from another host, or remove it", fatal=False)


def _overlay_faults(file: Path) -> Iterator[Fault]:
    settings = read_overlay_settings(file)
    cluster = _document(file).get("cluster")
    for key, reason in settings.warnings(has_segment=isinstance(cluster, dict) and bool(cluster.get("segment"))):
        yield Fault(str(file), key, reason, _REMEDIES[key], fatal=False)
    yield from _file_faults(file, "overlay", settings.password)


def _file_faults(file: Path, section: str, *readers: Callable[[], object]) -> Iterator[Fault]:
    """The errors of ``readers``, the functions with which the gate reads files at its start."""
    from l2sync.system.settings import SettingsFileError

    for read in readers:
        try:
            read()
        except SettingsFileError as error:
            if not error.reason.startswith(_CREDENTIALS):
                yield Fault(str(file), f"{section}.{error.key}", error.reason, error.remedy, fatal=False)


def gate_files(file: Path) -> dict[str, str]:
    """The files that the gate reads besides the configuration, by key. A section with faults names none."""
    files = dict[str, str]()
    with suppress(ConfigError):
        settings = read_gate_settings(file)
        files |= {f"gate.{key}": name for key, name in (settings.files() | {"tokens": settings.tokens}).items()}
    with suppress(ConfigError):
        files |= {f"overlay.{key}": name for key, name in read_overlay_settings(file).files().items()}
    return {key: name for key, name in files.items() if not name.startswith(_CREDENTIALS)}


def load_gate_settings(config: Path) -> GateSettings:
    """Read and check the section. Raises Failure."""
    try:
        return read_gate_settings(config)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
