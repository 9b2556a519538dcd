"""Connects commands to the agent, and turns its errors into exit codes."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TypeVar

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG, DEFAULT_SOCKET
from l2sync.client.blocking import PROBE_S, Client
from l2sync.client.errors import AgentError, NoAgent, RequestFailed, Unresponsive
from l2sync.schema.named import names_directory
from l2sync.schema.requests import Named, Query, Reply, StatusQuery
from l2sync.schema.status import Status
from l2sync.system.text_file import TextFileError, read_text_file

from .exit_codes import Code, Failure
from .output import say
from .parameters import HomePath

_Command = TypeVar("_Command", bound=Callable[..., object])
_CODES = {"timeout": Code.TIMEOUT, "no_majority": Code.TIMEOUT, "unknown_tree": Code.USAGE, "outside": Code.USAGE}


def socket_option(command: _Command) -> _Command:
    """Add the option --socket. The command gets it as `socket: Path | None`."""
    return click.option(
        "--socket",
        type=HomePath(path_type=Path),
        metavar="S",
        envvar="L2SYNC_SOCKET",
        help=f"The agent's control socket (default: the one set in {DEFAULT_CONFIG}).",
    )(command)


def stale_option(command: _Command) -> _Command:
    """Add the flag --stale. The command gets it as `stale: bool`."""
    text = "Read this member's own copy, which needs no majority and may lack changes."
    return click.option("--stale", is_flag=True, help=text)(command)


@contextlib.contextmanager
def agent(socket: Path | None) -> Iterator[Client]:
    """A connection to the agent. Its errors are raised as Failure with the right exit code."""
    try:
        with Client(control_socket(socket), PROBE_S) as client:
            yield client
    except NoAgent as error:
        if socket is None and not DEFAULT_CONFIG.exists():
            text = f"this host is not set up, since {DEFAULT_CONFIG} does not exist; to set it up: l2sync init"
            raise Failure(text, Code.NO_AGENT) from None
        if socket is None and control_socket(None) != Path(DEFAULT_SOCKET) and os.path.exists(DEFAULT_SOCKET):
            text = f"an agent may still be at {DEFAULT_SOCKET}: a changed control_socket needs systemctl restart l2sync"
            raise Failure([str(error), text], Code.NO_AGENT) from None
        raise Failure(str(error), Code.NO_AGENT) from None
    except UnicodeEncodeError as error:
        raise Failure(f"{error.object}: a name must be UTF-8 text", Code.USAGE) from None
    except RequestFailed as error:
        raise Failure(str(error).split("\n"), _CODES.get(error.code, Code.NO)) from None


def ask_patiently(client: Client, query: Query, hindrances: Callable[[Status], Iterable[str]]) -> Reply:
    """Send a request that may take long. After some seconds, say once on standard error what it waits for.

    ``hindrances`` finds that in the status. Raises RequestFailed, NoAgent.
    """

    def tell() -> None:
        try:
            with client.another() as other:
                lines = list(hindrances(other.ask(StatusQuery(), Status)))
        except Unresponsive:
            raise
        except AgentError:
            return
        say((f"l2sync: waiting: {line}" for line in lines or ["not all nodes have answered yet"]), err=True)

    return client.request(query, tell)


def named(word: str | bytes) -> Named:
    """Describe an argument that names a path or a tree. The agent itself does not read the file system for it."""
    written = os.fsencode(word)
    try:
        whole = written if os.path.isabs(written) else os.path.join(_working_directory(), written)
    except OSError:  # TREE and TREE:PATH need none
        return Named(written, word=written)
    above, up, below = (whole + b"/").rpartition(b"/../")  # after a symbolic link, .. is the parent of its target
    path = os.path.normpath(os.path.realpath(above + up) + b"/" + below.lstrip(b"/") if up else whole)
    path = b"/" + path.lstrip(b"/")
    real = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
    return Named(path, os.path.realpath(real) if names_directory(written) else real, written, os.path.lexists(path))


def _working_directory() -> bytes:
    """Its path, also if it is deleted, as an old release may be. Raises OSError."""
    try:
        return os.getcwdb()
    except FileNotFoundError:
        return os.readlink(b"/proc/self/cwd").removesuffix(b" (deleted)")


def control_socket(chosen: Path | None, config: Path | None = None) -> Path:
    """The control socket: the chosen one, or else the one in the configuration."""
    return chosen or _configured_socket(config or DEFAULT_CONFIG)


def _configured_socket(config: Path) -> Path:
    """The socket that a configuration names. Nothing else is checked: the agent may run although it is wrong now."""
    try:
        text = read_text_file(config).text
    except TextFileError:
        return Path(DEFAULT_SOCKET)
    if not re.search(r"^(?![ \t]*#).*control_socket", text, re.MULTILINE):
        return Path(DEFAULT_SOCKET)
    # Imported only here, since few configurations name a socket.
    from l2sync.agent.config.errors import ConfigError
    from l2sync.agent.config.home_paths import expand_home_in
    from l2sync.agent.config.toml_text import parse_toml

    with contextlib.suppress(ConfigError, KeyError, TypeError):
        path = parse_toml(text, str(config))["node"]["control_socket"]
        path = expand_home_in(str(config), path) if isinstance(path, str) else ""
        if os.path.isabs(path) and "\0" not in path:
            return Path(path)
    said = re.search(r"""^\s*control_socket\s*=\s*["'](/[^"']+)["']""", text, re.MULTILINE)
    return Path(DEFAULT_SOCKET if said is None else said[1])
