"""`l2sync init`: write a configuration file and a key, and start the agent."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

import click
import msgspec

from l2sync.agent.config.ambiguities import ambiguities
from l2sync.agent.config.default_paths import DEFAULT_CONFIG, DEFAULT_KEY_FILE
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import ClusterSection, Config, TreeSection, load_config, parse_config
from l2sync.agent.config.home_paths import expand_home
from l2sync.agent.config.host_identity import identity_faults
from l2sync.agent.config.pattern_warnings import pattern_warnings
from l2sync.agent.config.root_attributes import root_attributes
from l2sync.agent.host.join_marks import clear_invited, is_joining, join_file, mark_invited
from l2sync.agent.host.key_file import read_keys, write_key
from l2sync.agent.host.key_steps import load_steps
from l2sync.agent.host.passed_socket import APPLY_COMMAND
from l2sync.agent.intended_roots import save_intended_roots
from l2sync.agent.preview import has_index
from l2sync.agent.tree_state import IntendedRoot
from l2sync.base.peer_address import DEFAULT_UDP_PORT
from l2sync.cli.base.changes import note_change, say_changed, say_if_unchanged
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import printable, say
from l2sync.cli.base.parameters import FILE, Duration, HomePath
from l2sync.cli.base.systemctl import unit_properties
from l2sync.link.ethernet.interfaces import port_fault
from l2sync.system.replace_file import replace_file

from .check import checked_config
from .config_edit import Edits, change_text, edit_file, read_editable, with_value
from .corrected_state import corrected_state
from .corrections import correct, has_company
from .first_start import UNIT, confirm_merge, report, require_previewable, require_service, start_service
from .harden import DROP_IN, drop_in, write_drop_in
from .host_addresses import udp_interfaces
from .host_checks import ethernet_interfaces, has_interface, likely_interfaces
from .host_plan import HostPlan, invited_trees
from .interface_search import find_interface
from .invitation import END, Invitation, InvitationError, parse_invitation
from .invite import running_status
from .next_steps import on_other_hosts, to_join_instead, what_next
from .socket_unit import apply_socket, is_for_service, prepare_socket
from .terminal import ask_terminal
from .tree_roots import make_directories, prepare_root
from .udp_plan import NEW_CLUSTER, PeerParameter, UdpPlan, changed_keys, udp_plan

MAX_INVITATION = 16 << 20
CONFIG_MODE = 0o644
"""The gate's user reads the file too."""


@click.command()
@click.option("--config", type=FILE, default=DEFAULT_CONFIG, show_default=True, help="The file to write.")
@click.option("--key-file", type=FILE, help=f"The key file; created if missing (default: {DEFAULT_KEY_FILE}).")
@click.option("--cluster", metavar="NAME", help="The cluster's name, the same on all hosts.")
@click.option("--interface", "interfaces", multiple=True, metavar="IF", help="A network interface to the other hosts.")
@click.option("--udp", is_flag=True, help="Use UDP instead of raw Ethernet: for clouds, routers and VPNs.")
@click.option(
    "--peer",
    "peers",
    type=PeerParameter(),
    multiple=True,
    help="A host to call over UDP, besides those of an invitation. May be repeated.",
)
@click.option(
    "--port",
    type=click.IntRange(1, 0xFFFF),
    metavar="N",
    help=f"This host's UDP port (default: the inviting host's, or {DEFAULT_UDP_PORT}).",
)
@click.option("--node", metavar="NAME", help="This host's name in the cluster (default: its host name).")
@click.option(
    "--tree",
    "trees",
    multiple=True,
    metavar="NAME=PATH",
    help="A tree to sync; with --invite, another path for one of its trees. May be repeated.",
)
@click.option(
    "--exclude",
    multiple=True,
    metavar="PATTERN",
    help="Paths that this host does not store; with several trees, write TREE=PATTERN. May be repeated.",
)
@click.option(
    "--invite",
    type=HomePath(dir_okay=False, readable=False, allow_dash=True),
    metavar="FILE",
    help="Join a cluster by the output of `l2sync invite`; - is standard input.",
)
@click.option("--start", is_flag=True, help="Also create the trees, check, start the service, and print the status.")
@click.option("--yes", is_flag=True, help="With --start: do not ask before files are merged.")
@click.option("--all", "everything", is_flag=True, help="With --start: list all paths in the preview of the merge.")
@click.option(
    "--timeout",
    type=Duration(0),
    default="30s",
    show_default=True,
    metavar="TIME",
    help="With --start: how long to wait for the other hosts.",
)
@click.option("--allow-identity", is_flag=True, help="Allow trees that contain this host's identity, such as /etc.")
@click.option("--privileged", is_flag=True, help="Accept root's files also in trees that other users can write to.")
@click.option("--harden", is_flag=True, help="Also run `l2sync harden`.")
def init(
    config: Path,
    key_file: Path | None,
    cluster: str | None,
    interfaces: Sequence[str],
    udp: bool,
    peers: Sequence[str],
    port: int | None,
    node: str | None,
    trees: Sequence[str],
    exclude: Sequence[str],
    invite: str | None,
    start: bool,
    yes: bool,
    everything: bool,
    timeout: float,
    allow_identity: bool,
    privileged: bool,
    harden: bool,
) -> None:
    """Set up this host: write a short configuration file and a key, and with --start run the agent.

    \b
        l2sync init --cluster web --tree www=/srv/www --start      # first host
        ssh web1 l2sync invite | l2sync init --invite - --start    # each other one

    If the hosts share no Ethernet segment, as in most clouds, add --udp on the first one.

    On a terminal, the command asks for missing options. Without --start, it lists the next steps.
    \f
    With --invite, it takes the Ethernet interface on which the cluster answers; otherwise the only one, or it asks.

    The same line again changes nothing. A corrected line sets the keys that it names, and leaves the rest of the file
    alone. Once the host has met another one or has a quorum, a line can only add --privileged or --allow-identity, or
    change the interface while no other host is online. It never replaces a key, and adds no tree: see `l2sync tree`.

    --peer and --port imply --udp. All three also change an existing configuration, as does an
    invitation while no other host is online. Invitations pass the peers on, so a first host behind NAT gives its own
    public address as --peer. If several interfaces could lead to the other hosts, multicast needs --interface.

    A new tree ignores the work files of package managers and editors; an invited one gets the inviting host's settings.
    Where a tenth of a tree's file system is less than the default of `keep_versions_size`, it sets that.

    With --invite, each new tree sends nothing until it has been compared with the cluster's, however long that takes.
    A missing or empty root gets the owner and mode that it has on the inviting host. If a new tree has files, --start
    first prints what `l2sync join --preview` does, and asks if there is a controlling terminal.

    Exit status with --start: 0 if the trees are in sync or being transferred, or a host without an invitation is alone;
    1 if a step fails, or a path can't be synced; 3 if no other host answers, or nothing is transferred, in time.
    """
    config = config.absolute()
    if start and config != DEFAULT_CONFIG:
        raise click.UsageError(f"--start starts the service, which reads {DEFAULT_CONFIG}: leave out --config")
    for interface in interfaces:
        _existing(interface)
    named = [_split_tree(tree) for tree in trees]
    typed = frozenset(name for name, _ in named)
    invitation = None if invite is None else _read_invitation(invite)
    if invitation is not None:
        if cluster not in (None, invitation.cluster):
            raise click.UsageError(f"the invitation is for the cluster {invitation.cluster!r}: leave out --cluster")
        cluster, named = invitation.cluster, invited_trees(invitation, named)
    if start:
        require_service()
    key_file = key_file and key_file.absolute()
    plan = HostPlan(key_file, cluster, interfaces, node, named, allow_identity, privileged, invitation, {}, typed)
    plan = replace(plan, exclude=exclude)
    network = udp_plan(udp, peers, port, invitation)
    setup = _repeated_setup(config, plan, network) if os.path.lexists(config) else _new_setup(config, plan, network)
    if harden:
        drop_in(setup.config)  # raises Failure for a path that systemd does not support
    _set_up(setup, invitation, harden=harden, start=start, ask=not yes, list_all=everything, timeout_s=timeout)
    say_if_unchanged("this host is set up")


@dataclass(frozen=True, slots=True)
class _Setup:
    """The configuration to put in force: a new file with this ``text``, or these ``edits`` to the existing one."""

    config: Config
    text: str | None
    edits: Edits
    corrects: Config | None = None
    """The configuration so far, if this corrects a host that has met nobody."""


def _set_up(
    setup: _Setup,
    invitation: Invitation | None,
    *,
    harden: bool,
    start: bool,
    ask: bool,
    list_all: bool,
    timeout_s: float,
) -> None:
    """Change the host. Raises Failure."""
    config, invited = setup.config, invitation is not None
    roots = {tree.path: IntendedRoot(tree.path) for tree in config.trees}  # before a preview shows them
    wrote_key = _write_files(setup, invitation, start=start, ask=ask, list_all=list_all, timeout_s=timeout_s)
    new_cluster = wrote_key and not invited
    # A hardened service could not write to a corrected path.
    harden = harden or (setup.corrects is not None and is_for_service(config) and DROP_IN.exists())
    if hardened := harden and write_drop_in(config):
        say_changed(f"wrote {DROP_IN}")
    if start or invited:
        _prepare_roots(config, invitation, new_cluster)
    else:  # the administrator has yet to make the others
        roots = {path: root for path, root in roots.items() if root.was_found}
    _note_roots(config, roots, is_new=setup.text is not None)
    if not start:
        prepare_socket(config)
        _warn(config)
        if setup.text is not None or running_status(config) is None:
            say(what_next(config, first=new_cluster, invited=invited))
        elif setup.edits or wrote_key:
            say(f"The agent runs. To apply the change: {APPLY_COMMAND if is_for_service(config) else 'l2sync reload'}")
        return
    checked_config(Path(config.file), with_socket_unit=False)
    apply_socket(config.cluster)
    is_stale = harden and unit_properties(UNIT, "NeedDaemonReload") == {"NeedDaemonReload": "yes"}
    start_service(restart=setup.text is not None or bool(setup.edits) or wrote_key or hardened or is_stale)
    status = report(config, invited, new_cluster, timeout_s)
    if not status.attendance.here:
        say(on_other_hosts(config))
        if status.segment.other_key:
            say(to_join_instead(config))


def _write_files(
    setup: _Setup, invitation: Invitation | None, *, start: bool, ask: bool, list_all: bool, timeout_s: float
) -> bool:
    """Write key and configuration, or neither if the merge is declined. Returns whether the key file is new."""
    config, key_file, invited = setup.config, Path(setup.config.cluster.key_file), invitation is not None
    # A new key would cut off a configured host whose key is lost. The error says what to do instead.
    wrote_key = _provide_key(config, invitation, may_write=setup.text is not None or invited)
    anew = wrote_key or (invited and setup.corrects is not None)
    try:
        with corrected_state(setup.corrects, config, stop_service=start) if setup.corrects else nullcontext():
            if start and invitation is not None:
                require_previewable(config, invitation.keys.values())
            if start and (invited or not wrote_key):
                confirm_merge(config, invited, anew, ask, timeout_s, list_all)
            _mark_joining(config, invited, anew)
            _write_config(config, setup.text, setup.edits)
    except BaseException:
        if wrote_key:
            key_file.unlink()
        raise
    if wrote_key:
        say_changed(f"wrote {key_file}, " + ("the cluster's key" if invited else "a new key"))
    else:
        say(f"kept the key in {key_file}")
    return wrote_key


def _prepare_roots(config: Config, invitation: Invitation | None, new_cluster: bool) -> None:
    roots = {tree.name: tree.root for tree in invitation.trees} if invitation else {}
    for tree in config.trees:
        if not has_index(config, tree):  # if a tree that was synced is missing, its disk is probably not mounted
            before = root_attributes(tree)
            prepare_root(tree, roots.get(tree.name), joining=not new_cluster)
            if root_attributes(tree) != before:
                note_change()


def _note_roots(config: Config, roots: dict[str, IntendedRoot], is_new: bool) -> None:
    """Keep users from replacing the new trees' roots before the agent's first start. Raises Failure."""
    new = {tree.path: roots[tree.path] for tree in config.trees if tree.path in roots and not has_index(config, tree)}
    try:
        with _writing(file := Path(config.file)):
            save_intended_roots(file, new, is_new)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None


def _mark_joining(config: Config, invited: bool, anew: bool) -> None:
    """Have an invited host's new trees wait for their first merge. Call it before the file is written. Raises Failure.

    With a new configuration, or ``anew``, all trees are new: an index may be that of another cluster.
    """
    file = Path(config.file)
    is_new = not os.path.lexists(file)
    try:
        with _writing(file):
            if is_new:
                clear_invited(file)
            if invited:
                mark_invited(file, [tree.name for tree in config.trees if is_new or anew or _needs_mark(config, tree)])
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None


def _needs_mark(config: Config, tree: TreeSection) -> bool:
    """Whether a tree is new, and has no mark that the agent has yet to see."""
    state_dir = Path(config.node.state_dir)
    if has_index(config, tree):
        return False
    return os.path.exists(state_dir / join_file(tree.name).name) or not is_joining(
        Path(config.file), state_dir, tree.name
    )


def _read_invitation(source: str) -> Invitation:
    """Read an invitation from a file, or for "-" from standard input. Raises Failure."""
    if "L2SYNC INVITATION" in source or "\n" in source:  # as a file's name, it would be quoted in the error
        raise click.UsageError("--invite takes the name of a file, or - for standard input, not the invitation itself")
    try:
        if source != "-":
            with open(source, "rb") as file:
                data = file.read(MAX_INVITATION)
        elif sys.stdin is None:
            data = b""
        else:
            data = b"".join(_pasted()) if sys.stdin.isatty() else sys.stdin.buffer.read(MAX_INVITATION)
        return parse_invitation(data)
    except (OSError, InvitationError) as error:
        name = "standard input" if source == "-" else source
        raise Failure(f"no invitation in {name}: {getattr(error, 'strerror', None) or error}") from None


def _pasted() -> Iterator[bytes]:
    say("Paste the output of l2sync invite --force:", err=True)
    for line in sys.stdin.buffer:
        yield line
        if END.encode() in line:
            return


def _completed(plan: HostPlan, network: ClusterSection) -> HostPlan:
    """Ask for the values that are missing. Raises UsageError if nobody can be asked."""
    return replace(
        plan,
        key_file=plan.key_file or Path(DEFAULT_KEY_FILE),
        cluster=plan.cluster or _ask("--cluster", "Name of the cluster, the same on all hosts", "cluster"),
        interfaces=plan.interfaces or _choose_interfaces(plan, network),
        trees=plan.trees or [_ask_tree()],
        udp_keys=changed_keys(NEW_CLUSTER, network),
    )


def _choose_interfaces(plan: HostPlan, network: ClusterSection) -> list[str]:
    if "ethernet" not in network.transports:
        return udp_interfaces(network.peers)
    if plan.invitation is None:
        return [_ask_interface(piped=False)]
    likely = likely_interfaces()
    found = find_interface(
        plan.invitation, plan.node or socket.gethostname(), assumed=likely if len(likely) == 1 else ()
    )
    return [found or _ask_interface(piped=True)]


def _new_setup(file: Path, plan: HostPlan, network: UdpPlan) -> _Setup:
    text = _completed(plan, network.applied_to(NEW_CLUSTER)).text()
    return _Setup(_judged(text, file), text, {})


def _repeated_setup(file: Path, plan: HostPlan, network: UdpPlan) -> _Setup:
    """Compare an existing configuration with the plan. Raises Failure."""
    try:
        old = load_config(file)
    except ConfigError as error:
        raise Failure([f"{file} exists already: edit it, or choose another file with --config", *error.lines]) from None
    config, udp_edits = _reconcile_udp(old, network)
    present = config.cluster.ethernet_interfaces
    if plan.invitation is not None and present and not plan.interfaces and not has_company(old):
        found = find_interface(plan.invitation, old.node.name, assumed=present)
        plan = plan if found is None or found in present else replace(plan, interfaces=[found])
    correction = correct(config, plan)
    edits = {**udp_edits, **correction.edits}
    if correction.edits:
        _judged(_edited(file, edits), file)
    for note in correction.notes:
        say(note)
    return _Setup(correction.config, None, edits, old if correction.starts_anew else None)


def _edited(file: Path, edits: Edits) -> str:
    """The text that the file would have. Raises Failure."""
    try:
        text = read_editable(file)
        for key, value in edits.items():
            text = with_value(text, key, value, str(file))
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    return text


def _reconcile_udp(config: Config, plan: UdpPlan) -> tuple[Config, Edits]:
    """Apply the UDP settings to an existing configuration. Returns it, and the edits of its file. Raises Failure."""
    old, new = config.cluster, plan.applied_to(config.cluster)
    if new != old and has_company(config):
        invited = plan.invited if old.uses_udp else None  # it has joined already, and needs no further peers
        new = replace(plan, invited=invited and msgspec.structs.replace(invited, peers=())).applied_to(old)
        if new.transports != old.transports:
            raise Failure(
                [
                    "with UDP alone, this host would lose the others. To add UDP, on each host:",
                    f'set transport = ["ethernet", "udp"] under [cluster] in {config.file}, and run {APPLY_COMMAND}',
                ]
            )
    edits = {f"cluster.{key}": value for key, value in changed_keys(old, new).items()}
    return msgspec.structs.replace(config, cluster=new), edits


def _judged(text: str, file: Path) -> Config:
    """Check the text of the new configuration before it is written. Raises Failure."""
    try:
        text.encode()
        parsed = parse_config(text, str(file))
        if faults := [fault for fault in identity_faults(parsed) if fault.fatal]:
            raise ConfigError(faults)
    except UnicodeEncodeError:
        raise Failure("a name is not UTF-8 text, which the configuration requires", Code.CONFIG) from None
    except ConfigError as error:
        raise Failure(["the configuration would have faults:", *error.lines], Code.CONFIG) from None
    return parsed


def _warn(config: Config) -> None:
    for fault in (*ambiguities(config), *pattern_warnings(config)):
        say(f"warning: {fault}", err=True)
    for reason, remedy in filter(None, map(port_fault, config.cluster.interfaces)):
        say(f"warning: {reason}; {remedy} in {config.file}", err=True)


def _provide_key(config: Config, invitation: Invitation | None, may_write: bool) -> bool:
    """Write the invitation's keys, or a new one, if there is no key file. Returns whether it did. Raises Failure."""
    file = Path(config.cluster.key_file)
    if may_write and not os.path.lexists(file):
        with _writing(file):
            write_key(file, invitation.keys if invitation else None)
        return True
    try:
        keys = read_keys(file)
        if invitation is not None and keys != invitation.keys:  # a rotation by the quorum leaves the file as it is
            keys = load_steps(Path(config.node.state_dir)).apply(keys)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    if invitation is not None and keys != invitation.keys:
        raise Failure(
            f"{file} has another key than the invitation, and is not overwritten; "
            "if no cluster needs that key, stop the agent (systemctl stop l2sync), remove the file, "
            "and repeat this command"
        )
    return False


def _write_config(config: Config, text: str | None, edits: Edits) -> None:
    file = Path(config.file)
    if text is not None:
        with _writing(file):
            replace_file(file, text.encode(), CONFIG_MODE)
        say_changed(f"wrote {file} for {_links(config.cluster)}")
    elif not edits:
        say(f"kept {file}")
    if edits:
        try:
            edit_file(file, edits, lambda edited: parse_config(edited, config.file))
        except ConfigError as error:
            raise Failure(error.lines, Code.CONFIG) from None
        say_changed([f"{change_text(key, value)} in {file}" for key, value in edits.items()])


def _links(cluster: ClusterSection) -> str:
    interfaces = f"the interface{'s' * (len(cluster.interfaces) > 1)} {' and '.join(cluster.interfaces)}"
    if not cluster.uses_udp:
        return interfaces
    return f"UDP port {cluster.port}" + (f" and {interfaces}" if cluster.interfaces else ", without multicast")


@contextlib.contextmanager
def _writing(file: Path) -> Iterator[None]:
    """Create a file's directory, and turn errors in writing it into Failure."""
    try:
        make_directories(file.parent)
        yield
    except OSError as error:
        remedy = "; run this as root, or with sudo" if isinstance(error, PermissionError) and os.geteuid() else ""
        raise Failure(f"{file}: {error.strerror}{remedy}") from None


def _ask(option: str, question: str, default: str | None, check: Callable[[str], str] = str) -> str:
    if not sys.stdin.isatty():
        raise click.UsageError(f"{option} is missing ({question})")
    answer: str = click.prompt(printable(question), default=default, value_proc=check, err=True)
    return answer


def _ask_interface(piped: bool) -> str:
    """Choose the interface. ``piped``: whether standard input may be taken by an invitation."""
    here = likely_interfaces()
    if len(here) == 1:
        return here[0]
    question = "Ethernet interface to the other hosts" + (f": {', '.join(here)}" if here else "")
    default = here[0] if here else None
    prompt = f"{question} [{default}]: " if default else f"{question}: "
    while piped and (answer := ask_terminal(prompt)) is not None:
        try:
            return _existing(answer or default or "")
        except click.UsageError as error:
            say(error.message, err=True)
    return _ask("--interface", question, default, _existing)


def _existing(interface: str) -> str:
    """Check that this host has the interface. Returns its name. Raises UsageError."""
    if not has_interface(interface):
        here = ", ".join(ethernet_interfaces()) or "none"
        raise click.UsageError(f"this host has no interface {interface}; its Ethernet interfaces: {here}")
    return interface


def _ask_tree() -> tuple[str, str]:
    path = _ask("--tree", "Directory to sync", None, _absolute)
    return _ask("--tree", "Name of the tree, the same on all hosts", os.path.basename(path) or "tree"), path


def _split_tree(text: str) -> tuple[str, str]:
    name, found, path = text.partition("=")
    if not found or not name or not path:
        raise click.UsageError(f"--tree {text} is not NAME=PATH, such as www=/srv/www")
    return name, _absolute(path)


def _absolute(path: str) -> str:
    return os.path.abspath(expand_home(path))
