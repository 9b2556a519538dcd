"""A host: its disk, its port, and the real agent of any release."""

from __future__ import annotations

import os
import re
import sqlite3
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, TypeVar, cast

import msgspec
import outcome
import trio
import trio.testing

from l2sync.agent.config.template import configuration_text
from l2sync.agent.control.restore_runs import FIRST_BATCH
from l2sync.agent.host.join_marks import clear_invited, mark_invited
from l2sync.agent.runtime.open_link import OpenLink
from l2sync.agent.runtime.udp_service import UdpService
from l2sync.modtree import TreePath
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node.receive.incoming_batch import IncomingBatch
from l2sync.node.tree.path_failures import PathFailures
from l2sync.node.tree.pending_set import PendingSet
from l2sync.schema.named import Named
from l2sync.schema.requests import Reply, StatusQuery, decode_reply, encode_line
from l2sync.schema.status import Status
from l2sync.store import TreeStore
from l2sync.store.commit.outcomes import Outcomes

from .disk import Disk
from .kernel import MS, stat_calls
from .releases import SINCE_0_3_0, Release
from .simulated_io import IN_REQUEST, PROCESS, Link, SimulatedWorker, inline_thread, run_in_no_thread
from .simulated_names import has_names
from .simulated_udp import SimulatedUdpSocket, ip_address_of

if TYPE_CHECKING:
    from .world import World

T = TypeVar("T")
TREE = "tree"


def replace_io() -> None:
    """Give the agents of all releases simulated threads and links."""
    for release in Release:
        ending = release.module("agent.runtime.worker").Ending
        release.module("agent.node_runtime").Worker = partial(SimulatedWorker, ending)
        release.module("agent.agent").open_link = _open_link
    for release in SINCE_0_3_0:
        release.module("agent.agent").set_up_logs = lambda *_: None  # after a reload, the log still goes to the history
        udp_service = release.module("agent.runtime.udp_service")
        udp_service.bind_udp, udp_service.UdpSocket = lambda port: None, _open_udp_socket
        store = release.module("store").TreeStore
        store.commit = _noting_restores(store.commit)
        forecast = release.module("agent.runtime.scan_forecast")
        forecast.threading = SimpleNamespace(Thread=inline_thread, Event=forecast.threading.Event)
    IncomingBatch.advance = _noting_deferrals(IncomingBatch.advance, _is_pending)
    old_batch = Release.V0_3_0.module("node.batches.incoming_batch").IncomingBatch
    old_batch.advance = _noting_deferrals(old_batch.advance, lambda batch, path: path in batch.put_off)
    PendingSet.set_wait = _noting_failures(PendingSet.set_wait, lambda record, wait: [record.path] * bool(wait.error))
    PathFailures.cannot_read = _noting_failures(PathFailures.cannot_read, lambda paths, now: paths)
    Outcomes.refuse = _noting_failures(Outcomes.refuse, lambda path, reason: [path])  # listed when the commit ends
    trio.to_thread.run_sync = run_in_no_thread
    msgspec.structs.fields = cache(msgspec.structs.fields)  # it evaluates annotations for each configuration
    sqlite3.connect = partial(_connect, sqlite3.connect)


def _noting_restores(commit: Callable[..., T]) -> Callable[..., T]:
    def noted(store: TreeStore, key: tuple[int, int], *more: object) -> T:
        cast(AgentProcess, current_agent()).has_restored |= key[1] >= FIRST_BATCH
        return commit(store, key, *more)

    return noted


def _noting_failures(method, failing):
    def noted(owner, *arguments):
        world = current_agent().host.world
        world.last_failures.update(dict.fromkeys(map(os.fsdecode, failing(*arguments)), world.now))
        return method(owner, *arguments)

    return noted


def _is_pending(batch, path):
    return any(record.wait is not None for record in batch.shared.pending.at(path))


def _noting_deferrals(advance, is_deferred):
    def noted(batch, state):
        for entry in batch.entries.exceptions:
            if entry.kind.name == "DIR" and entry.is_pointer:
                current_agent().host.has_deferred[os.fsdecode(entry.path)] = is_deferred(batch, entry.path)
        advance(batch, state)

    return noted


def current_agent() -> AgentProcess | None:
    """The agent whose code runs."""
    return cast(AgentProcess | None, PROCESS.get(None))


def _open_udp_socket(bound: None, cluster_tag: bytes, port: int, interface: str) -> SimulatedUdpSocket:
    host = cast(AgentProcess, PROCESS.get()).host
    world, gather = host.world, host.release.module("native").gather
    return SimulatedUdpSocket(world.switch, host.port, len(world.hosts), cluster_tag, bool(interface), gather)


def _open_link(
    interfaces: tuple[str, ...], ethertype: int, keyring: Any, gate: None, udp: UdpService | None = None
) -> Link | OpenLink:
    process = cast(AgentProcess, PROCESS.get())
    host, module = process.host, process.release.module
    if udp is not None:
        return module("agent.runtime.open_link").open_link(interfaces, ethertype, keyring, udp=udp)
    down = module("link").LinkDown
    if host.standby_port is None:
        return Link(host.world.switch, host.port, keyring.tag, down)
    ports = {"sim0": host.port, "sim1": host.standby_port}
    openers = {name: partial(Link, host.world.switch, port, keyring.tag, down) for name, port in ports.items()}
    opening = module("agent.runtime.open_link")
    return module("link").MultiLink(openers, opening.EVERYWHERE, prove=opening.ping_opener(keyring))


def _connect(connect: Callable[..., sqlite3.Connection], *arguments: object, **options: object) -> sqlite3.Connection:
    connection = connect(*arguments, **options)
    if (process := current_agent()) is not None:
        process.databases.append(connection)
    return connection


class AgentProcess:
    """One run of an agent, from its start to its end."""

    def __init__(self, host: Host) -> None:
        self.host, self.release, self.timeline = host, host.release, host.world.timeline
        self.alive = True
        self.is_waiting = False
        """Whether it waits for its next attempt to start. Until then it watches nothing."""
        self.has_restored = False
        """Whether the present job has committed writes of a restore, which are its user's acts."""
        self.databases: list[sqlite3.Connection] = []
        self.clients: set[trio.CancelScope] = set()
        self._agent: Any = None
        self._task: trio.lowlevel.Task | None = None
        self._stopping = False
        self._ended = trio.Event()
        self._frozen: list[Coroutine[Any, Any, Any]] = []

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        """What `Agent.run` does, without signals and the service manager."""
        PROCESS.set(self)
        self._task = trio.lowlevel.current_task()
        config = self.release.module("agent.config.file").load_config(self.host.config)
        keys = self.release.module("agent.host.key_file").read_keys(Path(config.cluster.key_file))
        self._agent = self.release.module("agent.agent").Agent(self.host.config, config, keys)
        async with trio.open_nursery() as nursery:
            await nursery.start(self._serve)
            task_status.started()
            await self._live()
            nursery.cancel_scope.cancel()
        self._end()

    async def _live(self) -> None:
        """An agent of 0.2.0 that can't use its state directory ends, and its service manager starts it again."""
        while not self._stopping:
            try:
                await self._agent.live()
            except Exception as error:
                if self.release is not Release.V0_2_0 or not (
                    self.host.full and self.release.module("agent.agent").config_faults(error)
                ):
                    raise
                self.host.note(f"the agent can't start: {error}")
                await trio.sleep(2)

    async def _serve(self, task_status: trio.TaskStatus[None]) -> None:
        IN_REQUEST.set(True)
        await self._agent.control.serve(task_status=task_status)

    def job_delay(self, queued: int = 0) -> int:
        return self.host.job_delay(queued)

    def do_job(self, job: Callable[[], T], commanded: bool) -> outcome.Outcome[T]:
        self.host.world.working, self.has_restored = self, False
        with stat_calls() as inodes:
            result = outcome.capture(job)
        self.host.world.cost.job_done(self.host, inodes)
        self.host.world.space.job_done(self.host)
        if self.has_restored:
            self.host.world.user_acted(self.host, by_command=True)
        else:
            self.host.world.agent_worked(self.host, commanded)
        return result

    async def stop(self) -> None:
        """As SIGTERM does."""
        self._stopping = True
        self._agent.stop()
        await self._ended.wait()

    async def kill(self) -> None:
        """As SIGKILL does: none of its code runs again, not even a ``finally``, and its files are closed."""
        await trio.testing.wait_all_tasks_blocked()
        assert self._task is not None
        self._freeze(self._task)
        if (link := self.host.world.switch.links.get(self.host.port)) is not None:
            link.close()
        self.host.socket.unlink(missing_ok=True)
        self._end()

    def _freeze(self, task: trio.lowlevel.Task) -> None:
        for nursery in task.child_nurseries:
            for child in nursery.child_tasks:
                self._freeze(child)
        self._frozen.append(task.coro)  # if it were freed, its ``finally`` blocks would run
        task.coro = _never_again()
        task.coro.send(None)

    def _end(self) -> None:
        self.alive = False
        self.host.ran_until[self.release] = self.timeline.now
        for database in self.databases:
            database.close()
        _close_files_below(self.host.disk.volumes, but=self.host.open_files)
        for client in self.clients:
            client.cancel()
        self.host.world.ended.append(self)
        self._ended.set()


async def _never_again() -> None:
    while True:
        with suppress(BaseException):
            await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)


def _close_files_below(tops: tuple[Path, ...], but: set[int]) -> None:
    """The numbers stay in use, because objects that own them may still close them."""
    prefixes, null = tuple(map(str, tops)), os.open(os.devnull, os.O_RDONLY)
    for fd in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):
            if fd not in but and os.readlink(f"/proc/self/fd/{fd}").startswith(prefixes):
                os.dup2(null, fd)
    os.close(null)


class Client:
    """A connection to an agent's control socket."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream

    async def ask(self, query: msgspec.Struct) -> Reply:
        await self._stream.send_all(encode_line(query))
        line = b""
        while not line.endswith(b"\n"):
            if not (part := await self._stream.receive_some()):
                raise trio.BrokenResourceError
            line += part
        return decode_reply(line)


class Host:
    """One machine of the cluster."""

    def __init__(self, world: World, number: int, home: Path) -> None:
        self.world, self.number, self.name = world, number, f"h{number}"
        self.release = world.scenario.release if number in world.scenario.released else Release.CURRENT
        self.ran_until: dict[Release, int] = {}
        """When an agent of each release last ended here (ns)."""
        self.has_deferred: dict[str, bool] = {}
        """For each renamed directory, whether the agent has put it off when a batch last brought it."""
        self.disk = Disk(home)
        self.config, self.socket = home / "l2sync.toml", home / "control"
        self.port = world.switch.add_port()
        self.standby_port = world.switch.add_port() if world.scenario.standby else None
        self.agent: AgentProcess | None = None
        self.power = trio.Lock()
        """Held by the operation that has stopped the agent, until it has started the next one."""
        self.open_files: set[int] = set()
        """The descriptors that users' programs have in the tree."""
        self.last_open: dict[str, int] = {}
        """By path: when a file was last known to be open, as one of them was closed (ns)."""
        self.commands = 0
        """The number of commands under way that change the tree."""
        self.restored_at: int | None = None
        """When an administrator last ran `l2sync restore TREE` on it (ns)."""
        self.joining = False
        """Whether it is new, and has not been in sync yet."""
        self.started_at: list[int] = []
        """When each of its agents began to watch the tree (ns)."""
        self.joined_at: int | None = None
        """When its agent has logged that, since the host was new."""
        self.in_doubt = False
        """Whether it has lost its state, or its tree was set back. Then it may ask for a decision."""
        self.disks_replaced = 0
        self.full = False
        self.tight_since: int | None = None
        """Since when its disk has had little space (ns)."""
        self.mounted_inodes: set[int] = set()
        """Those of its bind-mounted files that no user has removed."""
        self.stalled_until = 0
        self._rng = Random(f"{world.scenario.seed} {number}")
        self._job_steps = 0
        self._races: dict[int, trio.Event] = {}
        """By the number of a job's step: what the operations wait for that are to race with it."""
        self.exclude = "".join(world.scenario.excludes[number : number + 1]).split()
        self._past_excludes: list[list[str]] = []
        self.ignore = "".join(world.scenario.ignores[number : number + 1]).split()
        self.configure(invited=False)

    @property
    def is_old(self) -> bool:
        return self.release is not Release.CURRENT

    @property
    def runs_0_2_0(self) -> bool:
        return self.release is Release.V0_2_0

    def ran(self, release: Release, since: int) -> bool:
        """Whether it has had the agent of a release since a time."""
        return self.release is release or self.ran_until.get(release, -1) >= since

    def excludes(self, path: str) -> bool:
        return bool(self.exclude) and ExcludeRules(self.exclude)(TreePath(os.fsencode(path)))

    def has_excluded(self, path: str) -> bool:
        """Whether it has ever excluded a path."""
        return any(ExcludeRules(patterns)(TreePath(os.fsencode(path))) for patterns in self._past_excludes)

    def open_paths(self) -> set[str]:
        """The paths of the files that users' programs have open."""
        inodes = {os.fstat(fd).st_ino for fd in self.open_files}
        return {path for path, inode in self.disk.inodes.items() if inode in inodes}

    def note(self, text: str) -> None:
        self.world.note(self.name, text)

    def configure(self, invited: bool) -> None:
        """Set the host up as `l2sync init` does."""
        self.write_configuration()
        self.invited = invited
        clear_invited(self.config)
        if invited:
            mark_invited(self.config, [TREE])

    def write_configuration(self) -> None:
        """With ``privileged``, the root may get any owner."""
        node = {"state_dir": str(self.disk.state), "control_socket": str(self.socket)}
        tree = {"privileged": True, "watch": "inotify", "conflicts": "aside" if self.world.scenario.aside else "beside"}
        if any(op.do == "mkfifo" for op in (*self.world.scenario.initial, *self.world.scenario.operations)):
            tree["devices"] = True
        if self.world.scenario.versions_kib:
            tree["keep_versions_size"] = f"{self.world.scenario.versions_kib}K"
        if self.world.scenario.max_conflicts:
            tree["max_conflicts"] = self.world.scenario.max_conflicts
        if self.exclude:
            self._past_excludes.append(self.exclude)
            tree["exclude"] = self.exclude
        if self.world.scenario.ignores:
            tree |= {"ignore": self.ignore, "ignore_file": "any"}
        if has_names(self.world.scenario):
            tree["owners"] = "name"
        key, trees = str(self.world.key_file), [(TREE, str(self.disk.root))]
        options: dict[str, Any] = {"settings": {"node": node}, "tree_settings": {TREE: tree}}
        if udp := self.world.scenario.udp:
            unicast = {"interface": [], "peers": [ip_address_of(0)]} if udp == "unicast" else {}
            options["settings"]["cluster"] = {"transport": "udp", **unicast}
        text = configuration_text("search", key, Link.interface, self.name, trees, **options)
        self.config.write_text(re.sub(r"max_conflicts = \d+\n", "", text) if self.runs_0_2_0 else text)

    def job_delay(self, queued: int) -> int:
        slow = self._rng.random() < self.world.scenario.slow_jobs
        delay = int(100 * MS * self._rng.random() ** 2) if slow else self._rng.randrange(20_000, 400_000)
        self._job_steps += 1
        if (race := self._races.pop(self._job_steps, None)) is not None:
            race.set()
            delay += 2 * MS
        return max(queued + delay, self.stalled_until - self.world.now)

    async def wait_for_jobs(self, count: int) -> None:
        """Return when the agent has posted or finished so many further jobs. The last one is delayed for the caller."""
        await self._races.setdefault(self._job_steps + count, trio.Event()).wait()

    async def start(self) -> None:
        self.note("the agent starts" + f" ({self.release.value})" * self.is_old)
        agent = AgentProcess(self)
        await self.world.agents.start(lambda task_status: self.world.guarded(partial(agent.run, task_status)))
        self.agent = agent

    async def end(self, kill: bool) -> None:
        assert self.agent is not None
        await (self.agent.kill() if kill else self.agent.stop())
        self.note("the agent is killed" if kill else "the agent has stopped")
        self.agent = None

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Client]:
        """The block ends early if the agent does. It must run."""
        assert self.agent is not None
        clients = self.agent.clients
        with trio.CancelScope() as scope, suppress(trio.BrokenResourceError):
            clients.add(scope)
            with (connection := trio.socket.socket(trio.socket.AF_UNIX)):
                if self.agent.alive:
                    with trio.CancelScope(shield=True), suppress(OSError):
                        await connection.connect(str(self.socket))
                yield Client(trio.SocketStream(connection))
        clients.discard(scope)

    async def ask(self, query: msgspec.Struct) -> Reply | None:
        """The reply to a request; None if no agent gives one."""
        if self.agent is not None:
            async with self.connect() as client:
                return await client.ask(query)
        return None

    async def status(self) -> Status | None:
        reply = await self.ask(StatusQuery())
        return msgspec.json.decode(reply.data, type=Status) if reply is not None and reply.ok else None

    def named(self, path: str) -> Named:
        """A path of the tree, as a command passes it on."""
        place = bytes(self.disk.root / path)
        return Named(place, place, place, os.path.lexists(place))
