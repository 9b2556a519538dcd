"""Generates docs/reference/configuration.md and the man page l2sync.toml(5) from the settings' declarations.

Type, range and default of a key come from its field, and its description from the docstring below the field.
"""

from __future__ import annotations

import ast
import inspect
import itertools
import json
from collections.abc import Iterator

import msgspec
from msgspec import inspect as types

from l2sync.agent.config.file import ClusterSection, FeedSection, LogSection, NodeSection, TreeSection
from l2sync.agent.config.hooks import HookSection
from l2sync.bridge.settings import OverlaySettings
from l2sync.gate.http.settings import GateSettings
from l2sync.witness.settings import WitnessSettings

from ._manual import man, markdown

SOURCE = "the settings' declarations and tools/generators/configuration.py"

DESCRIPTION = """\
## Description

The configuration is `/etc/l2sync/l2sync.toml`, in TOML. It needs the table `[cluster]`, and one `[[tree]]`
for each tree. `l2sync init` writes a short file, in which four values differ from the defaults: `conflicts = "aside"`,
`max_conflicts = 10`, `keep_versions_days = 7` and `broker = []`.
`l2sync check` reports each error with file, key, reason and
remedy. Unknown tables and keys are errors.

This file, the key file and the token file may be in UTF-8 or UTF-16, with a byte order mark and any line ends. Comments
may also be in a legacy encoding. Outside quotes, a no-break space counts as a space.

The agent reads the file at its start, and on `l2sync reload` or SIGHUP. If a reload finds an error, nothing changes.

- Most settings of trees, and `max_rate`, `expect` and `min_nodes`, change without an interruption.
- `state_dir`, `control_socket` and `control_group` change only with a restart. A reload names them, and fails.
- A change of any other setting, of the list of trees, or of a tree's `path`, `direction`, `cross_mounts` or `watch`
  starts a new session. That takes a moment, and ends the node's locks.

## Example

    [cluster]
    name = "web"
    key_file = "/etc/l2sync/cluster.key"
    interface = "eth0"
    [[tree]]
    name = "www"
    path = "/srv/www"
    ignore = ["*.swp", "cache/"]
    keep_versions_days = 30
    [[hook]]
    tree = "www"
    run = ["systemctl", "reload", "nginx"]
"""

VALUES = """\
## Values

Settings, options of the command, and parameters of the HTTP API take the same spellings.

- Sizes: `512M`, `1.5G`, `1 GiB`, `1GB`. `K`, `M`, `G`, `T` and `KiB` to `TiB` are powers of 1024, and `kB` to `TB`
  powers of 1000. A bare number is bytes; below 1 MiB it gets a warning.
- Rates: `200Mbit`, `200mbit`, `200 Mbps` or `25MB/s`, in powers of 1000. `200M` and `200mbps` are refused, as they
  may mean bits or bytes.
- Durations: `500ms`, `90s`, `1h30m`, `1.5h`, `2 days`, `1w`. A bare number is seconds, or has the unit in the key's
  name, so `rescan_s = 3600` equals `rescan_s = "1h"`. `--for`, `--since` and `--max-away` need a unit.
- Times: `03:00` or `2pm` (the last one), `yesterday 14:05`, `2026-12-25 03:00`, `@1798156800`, a duration before now,
  or what `date`, `git log`, `journalctl` and nginx print. A zone may follow: `UTC`, `+0100`, `CET`, `Europe/Berlin`.
  What has two readings is refused: `03/04/2026`, or `IST` on a host in another zone. Without a zone, they are local
  time. In the API, a number is seconds since 1970.
- Enum values, such as `direction` or `--keep`, may be in any case.
- Paths in settings and options may begin with `~` or `~USER`. In a file, `~` is the home of the file's owner.
- Names of clusters, nodes and queues are exact: case and spaces count. A space at either end gets a warning, and
  `l2sync queue` names queues that differ in nothing else.
"""

SECTIONS: dict[str, tuple[type[msgspec.Struct], str]] = {
    "[cluster]": (ClusterSection, "The cluster, and how this node reaches it."),
    "[node]": (NodeSection, "This host."),
    "[log]": (LogSection, "The agent's log."),
    "[[tree]]": (TreeSection, "One directory tree. May be repeated."),
    "[[hook]]": (
        HookSection,
        """\
A command that this host runs after an event, such as a change of a tree (docs/hooks.md). May be repeated. `l2sync
hooks` runs it. No other host can choose what is run, and if users other than root can change this file, no hook runs.

A batch of changes causes one run, and all that happens during a run causes one more. A command that fails or is
killed is run again. Standard input has the changed paths, relative to the tree's root and terminated by NUL. The
environment has `L2SYNC_ALL_PATHS` (1: any path may have changed, and none is listed), `L2SYNC_TREE`, `L2SYNC_ROOT`,
`L2SYNC_EVENT`, `L2SYNC_SUBJECT`, `L2SYNC_STATE`, `L2SYNC_TEXT` and `L2SYNC_HOOK`.""",
    ),
    "[[queue.feed]]": (
        FeedSection,
        """\
Sends this host's events to a message queue (docs/queues.md), at least once each. A message has the JSON of `l2sync
events --json`, and the name of the `node`. May be repeated.""",
    ),
    "[gate]": (
        GateSettings,
        """\
The settings of `l2sync gate`, the agent's HTTP service (docs/gate.md). The agent does not read them. The gate's user
must be able to read this file. `systemctl reload l2sync` reloads both.""",
    ),
    "[overlay]": (
        OverlaySettings,
        """\
The WAN links from this host's segment to others (docs/segments.md). Only the gate reads these settings, and uses them
if `cluster.segment` is set. All addresses are IP addresses with ports.""",
    ),
}

WITNESS = """\
## `witness.toml`

`l2sync witness` reads `/etc/l2sync/witness.toml`, which has no tables. Beside the keys below it takes `token_file`,
`certificate`, `key` and `ca`, as in `[gate]`. It needs `token_file` or `ca` unless it listens on loopback only."""

END = "## See also\n\nl2sync(1), and the manual: docs/getting-started.md, docs/limits.md."


def descriptions(struct: type[msgspec.Struct]) -> dict[str, str]:
    """The docstrings of the fields that this class itself declares."""
    (declaration,) = ast.parse(inspect.getsource(struct)).body
    assert isinstance(declaration, ast.ClassDef)
    found = {}
    for pair in itertools.pairwise(declaration.body):
        match pair:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                found[name] = inspect.cleandoc(text)
    return found


def type_name(kind: types.Type) -> str:
    """A type in the terms of TOML, with its range."""
    match kind:
        case types.StrType():
            return "string"
        case types.BoolType():
            return "boolean"
        case types.IntType() | types.FloatType():
            bounds = {"at least": kind.ge, "above": kind.gt, "at most": kind.le}
            limits = " and ".join(f"{word} {bound}" for word, bound in bounds.items() if bound is not None)
            name = "integer" if isinstance(kind, types.IntType) else "number"
            return f"{name}, {limits}" if limits else name
        case types.LiteralType():
            return " or ".join(f"`{json.dumps(value)}`" for value in kind.values)
        case types.VarTupleType():
            return f"array of {_plural(kind.item_type)}"
        case types.DictType():
            return f"table of {_plural(kind.value_type)}"
        case types.UnionType():
            return " or ".join(type_name(one) for one in kind.types if not isinstance(one, types.NoneType))
    raise TypeError(f"no name for {kind}")


def _plural(kind: types.Type) -> str:
    return "strings" if isinstance(kind, types.StrType | types.LiteralType) else type_name(kind)


def default(field: types.Field) -> str:
    """What applies if the key is not set."""
    if field.required:
        return "Required."
    value = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    return "Default: see below." if value is None else f"Default: `{json.dumps(value)}`."


def keys(struct: type[msgspec.Struct], prefix: str, *, inherited: bool = True) -> Iterator[str]:
    """The blocks for the keys of a table. Fails if one has no description."""
    texts: dict[str, str] = {}
    for base in reversed(struct.__mro__) if inherited else [struct]:
        if base.__module__.startswith("l2sync."):
            texts |= descriptions(base)
    info = types.type_info(struct)
    assert isinstance(info, types.StructType)
    for field in info.fields:
        if not inherited and field.name not in inspect.get_annotations(struct):
            continue
        if field.name not in texts:
            raise LookupError(f"{struct.__name__}.{field.name} needs a docstring for the reference")
        yield from (f"### {prefix}{field.name}", f"Type: {type_name(field.type)}. {default(field)}", texts[field.name])


def pages() -> dict[str, str]:
    """The configuration reference and its man page."""
    blocks = [DESCRIPTION, VALUES.rstrip()]
    for header, (struct, introduction) in SECTIONS.items():
        blocks += [f"## `{header}`", introduction, *keys(struct, header.strip("[]") + ".")]
    body = "\n\n".join([*blocks, WITNESS, *keys(WitnessSettings, "", inherited=False), END])
    return {
        "docs/reference/configuration.md": markdown("Configuration", SOURCE, body),
        "docs/l2sync.toml.5": man("l2sync.toml", 5, "configuration of the l2sync agent", SOURCE, body),
    }
