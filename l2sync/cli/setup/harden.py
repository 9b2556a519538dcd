"""`l2sync harden`: write a systemd drop-in by which the service may write only to its trees."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

import click

from l2sync.agent.config.default_paths import DEFAULT_CONFIG, DEFAULT_SOCKET, DEFAULT_STATE_DIR
from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config, load_config
from l2sync.cli.base.changes import say_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import printable, say
from l2sync.cli.base.parameters import HomePath
from l2sync.system.mounts import mount_unit
from l2sync.system.replace_file import replace_file

DROP_IN = Path("/etc/systemd/system/l2sync.service.d/trees.conf")
_HOMES = ("/home", "/root", "/run/user")
_TEMPORARY = ("/tmp", "/var/tmp")
_SYSTEM = ("/usr", "/boot", "/efi")
"""What ProtectSystem=yes makes read-only."""
_MAX_UNIT_NAME = 255
_HEAD = """\
# Written by `l2sync harden`. Run it again after trees are added or moved by hand.
[Unit]
# The agent must start after the trees' file systems are mounted, and end before they are unmounted.
# Not RequiresMountsFor=: after a disk that comes too late, systemd would never start the agent.
{mounts}

[Service]
ProtectSystem=strict
ProtectHome={homes}
{paths}
"""


@click.command()
@click.option(
    "--config",
    type=HomePath(path_type=Path, dir_okay=False),
    default=DEFAULT_CONFIG,
    show_default=True,
    metavar="F",
    help="The configuration.",
)
@click.option(
    "--output",
    type=HomePath(path_type=Path, dir_okay=False, allow_dash=True),
    default=DROP_IN,
    show_default=True,
    metavar="F",
    help="The file to write; - is standard output.",
)
def harden(config: Path, output: Path) -> None:
    """Write a systemd drop-in that lets the service write only to the configured trees.

    `l2sync tree` and `l2sync config` keep it up to date. Run this command again after you have edited a tree's path;
    `l2sync check` reminds you of it. The drop-in takes effect when the agent is restarted: systemctl daemon-reload &&
    systemctl restart l2sync
    \f
    With the drop-in, the service starts after the trees' file systems are mounted, and stops before they are unmounted.
    """
    try:
        loaded = load_config(config)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    if output == Path("-"):
        say(drop_in(loaded).rstrip().split("\n"))
    elif not write_drop_in(loaded, output):
        say_unchanged(f"{output} is up to date")
    else:
        say([f"wrote {output}", "to apply it: systemctl daemon-reload && systemctl restart l2sync"])


def write_drop_in(config: Config, place: Path = DROP_IN) -> bool:
    """Write the drop-in for these trees, unless it is up to date. Returns whether it did. Raises Failure."""
    text = drop_in(config)
    try:
        if place.is_file() and place.read_bytes() == text.encode():
            return False
        place.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        replace_file(place, text.encode(), 0o644)
    except OSError as error:
        raise Failure(f"{error.filename or place}: {error.strerror}") from None
    return True


def needs_new_drop_in(old: Config | None, new: Config, place: Path = DROP_IN) -> bool:
    """Whether the service needs other writable paths after a change of the configuration."""
    before, after = set(_written_to(old) if old else ()), set(_written_to(new))
    if place.exists():
        return before != after
    return any(_within(os.path.realpath(path), _SYSTEM) for path in after - before)


def is_temporary(path: str) -> bool:
    """Whether a path is in a directory of which the service has a private one (PrivateTmp=)."""
    return _within(path, _TEMPORARY) or _within(os.path.realpath(path), _TEMPORARY)


def allow_mounts_in_homes(place: Path = DROP_IN) -> None:
    """Update the drop-in of an earlier release, whose ProtectHome=yes hides a program below /root. Raises OSError."""
    old = place.read_bytes() if place.exists() else b""
    if (new := old.replace(b"\nProtectHome=yes\n", b"\nProtectHome=tmpfs\n")) != old:
        replace_file(place, new, 0o644)


def drop_in(config: Config) -> str:
    """The text of the drop-in. Raises Failure if systemd does not support a path."""
    trees = [tree.path for tree in config.trees]
    # Not "yes", which would also hide a copy of l2sync that the unit mounts below /root.
    homes = "read-only" if any(_within(path, _HOMES) for path in trees) else "tmpfs"
    paths = "\n".join(f"ReadWritePaths={_quoted('-' + path)}" for path in _written_to(config))
    mounts = "\n".join(f"{key}={unit}" for unit in _mount_units(trees) for key in ("Wants", "After"))
    return _HEAD.format(mounts=mounts, homes=homes, paths=paths)


def _mount_units(trees: list[str]) -> list[str]:
    """The units of all places at which a file system of these trees could be mounted."""
    roots = [Path(os.path.normpath(tree)) for tree in trees]
    units = (mount_unit(place) for root in roots for place in (*reversed(root.parents), root) if place.name)
    return [unit for unit in dict.fromkeys(units) if len(unit) <= _MAX_UNIT_NAME]


def unit_faults(config: Config, place: Path = DROP_IN) -> Iterator[Fault]:
    """Warnings: trees that the service cannot write to, although this process can."""
    try:
        text = place.read_text()
    except OSError:
        text = None
    for number, tree in enumerate(config.trees, 1):
        key = f"tree[{number}].path"
        for top in _TEMPORARY:
            if _within(tree.path, (top,)):
                reason = f"the service has its own {top} (PrivateTmp=), and does not see this tree"
                yield Fault(config.file, key, reason, "move the tree to another directory", fatal=False)
        for top in _SYSTEM if text is None else ():
            if _within(os.path.realpath(tree.path), (top,)):
                reason = f"the service cannot write below {top} (ProtectSystem=)"
                remedy = "allow it with: l2sync harden"
                yield Fault(config.file, key, reason, remedy, fatal=False)
    if text is None:
        return
    allowed = re.findall(r"^ReadWritePaths=(.*)$", text, re.MULTILINE)
    for path in _written_to(config):
        if _quoted("-" + path) not in allowed:
            reason = f"the service cannot write to {path}"
            yield Fault(str(place), "ReadWritePaths", reason, "update this file with: l2sync harden", fatal=False)


def _written_to(config: Config) -> list[str]:
    """The directories that the agent writes to, without those that the unit itself allows."""
    places = [os.path.normpath(tree.path) for tree in config.trees]
    if config.node.state_dir != DEFAULT_STATE_DIR:
        places.append(os.path.normpath(config.node.state_dir))
    if config.node.control_socket != DEFAULT_SOCKET:
        places.append(os.path.dirname(os.path.normpath(config.node.control_socket)))
    return places


def _within(path: str, directories: tuple[str, ...]) -> bool:
    plain = os.path.normpath(path)
    return any(plain == one or plain.startswith(one + "/") for one in directories)


def _quoted(path: str) -> str:
    """Quote a path for systemd, where percent signs begin specifiers."""
    if not path.isprintable():
        raise Failure(
            f"{printable(path)}: systemd does not support paths with unprintable characters; rename it", Code.CONFIG
        )
    return '"' + re.sub(r'(["\\])', r"\\\1", path).replace("%", "%%") + '"'
