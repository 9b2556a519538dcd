"""Carries out the operations of a scenario: users' changes, administrators' commands, and faults."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from random import Random

import msgspec
import trio
from msgspec.structs import replace

from l2sync.schema import requests
from l2sync.schema.history import Deployment, DeploymentsQuery, RestoreBeforeQuery, RestorePlan, UndoQuery
from l2sync.schema.requests import Reply

from . import busy_tree, disk, kernel
from .exemptions import Exemption
from .host import Host
from .judges import MASS
from .kernel import SECOND
from .permissions import USERS
from .record import Knowledge
from .releases import Release
from .scenario import Operation
from .undo_judge import Locked
from .users import User
from .world import Snapshot, World

_KEEP: tuple[requests.Keep, ...] = ("newest", "ours", "theirs", "both")
_STEP_MS = 0.1
_FRAMES_S = 0.2
_UNHELD = 60 * SECOND
"""For so long, a restore may undo a mass deletion that its agent has not judged yet."""


async def carry_out(world: World, op: Operation) -> None:
    host = world.hosts[op.host]
    with trio.move_on_after(_FRAMES_S):
        await world.wait_for_frames(op.after_frames)
        if op.after_jobs:
            await host.wait_for_jobs(op.after_jobs)
    host.note(str(op))
    if hasattr(User, op.do):
        await _act(host, op)
    else:
        await getattr(Commands(host) if hasattr(Commands, op.do) else Faults(host), op.do)(op)


def act_at_once(host: Host, op: Operation) -> None:
    """Carry out a user's operation while no agent runs."""
    for _ in _recorded_steps(host, op):
        pass


async def _act(host: Host, op: Operation) -> None:
    """``ms``: the time between two steps. The user's program ends if the disk is replaced."""
    replaced = host.disks_replaced
    for _ in _recorded_steps(host, op):
        await trio.sleep((op.ms or _STEP_MS) / 1000)
        if host.disks_replaced != replaced:
            return


def _recorded_steps(host: Host, op: Operation) -> Iterator[None]:
    steps = getattr(User(host), op.do)(op)
    try:
        for _ in steps:
            host.world.user_acted(host)
            yield
    except OSError:
        pass
    finally:
        steps.close()
    host.world.user_acted(host)


class Commands:
    """What an administrator asks of an agent, each named as in `Operation.do`."""

    def __init__(self, host: Host) -> None:
        self._host, self._world = host, host.world

    async def _ask(self, query: msgspec.Struct) -> Reply | None:
        self._world.commanded_at = self._world.now
        if (reply := await self._host.ask(query)) is not None:
            self._host.note(f"{type(query).__name__}: {reply.code or 'ok'} {reply.text} {bytes(reply.data)[:300]!r}")
        return reply

    @contextmanager
    def _changing(self) -> Iterator[None]:
        self._host.commands += 1
        with self._world.undone.running():
            yield
        self._host.commands -= 1

    async def status(self, op: Operation) -> None:
        """Ask 1 + ``n`` times, ``ms`` apart."""
        for _ in range(1 + op.n):
            if (status := await self._world.status(self._host)) is not None:
                self._host.note(f"status: {status.verdict} {'; '.join(status.reasons)}")
            await trio.sleep(op.ms / 1000)

    async def flush(self, op: Operation) -> None:
        """``n``: with `--all`."""
        acts = self._world.true_words.on_disk(self._host)
        reply = await self._ask(requests.FlushQuery(timeout_s=8, everybody=bool(op.n)))
        if reply is not None and reply.ok:
            self._world.true_words.flushed(self._host, acts, reply.text)

    async def rescan(self, op: Operation) -> None:
        await self._ask(requests.RescanQuery())

    async def why(self, op: Operation) -> None:
        await self._ask(requests.WhyQuery(self._host.named(op.path), 1))

    async def restore(self, op: Operation) -> None:
        """Restore a kept version, or all deleted files of a directory."""
        with self._changing():
            await self._ask(requests.RestoreQuery(self._host.named(op.path)))

    async def undo(self, op: Operation) -> None:
        """Restore a path to what it was ``ms`` ago."""
        host, world, began = self._host, self._world, self._world.now
        with world.undone.running() as is_alone:
            reply = await self._ask(RestoreBeforeQuery(host.named(op.path), time.time() - op.ms / 1000))
            if reply is not None and reply.ok and is_alone():
                plan = msgspec.json.decode(reply.data, type=RestorePlan)
                world.undone.restored(host, op.path, began - op.ms * kernel.MS, began, plan)

    async def revert(self, op: Operation) -> None:
        """`l2sync undo` of the last deployment under a lock. ``n``: with `--force`."""
        host, world = self._host, self._world
        if (reply := await self._ask(DeploymentsQuery())) is None or not reply.ok:
            return
        listed = msgspec.json.decode(reply.data, type=list[Deployment])
        if not (locks := [found for found in listed if found.kind == "lock"]):
            return
        lock, began = world.undone.locks[int(locks[-1].label)], world.now
        with world.undone.running() as is_alone:
            reply = await self._ask(UndoQuery(locks[-1].id, force=bool(op.n)))
            if reply is not None and reply.ok and is_alone() and 0 < lock.released < began:
                (plan,) = msgspec.json.decode(reply.data, type=list[RestorePlan])
                world.undone.reverted(host, lock, bool(op.n), began, plan)

    async def take_back(self, problem: str) -> None:
        """Undo an interrupted restore by the line that the status shows. A plain undo gets time to finish by itself."""
        _, finishing, _, undoing, _ = problem.split("`")
        is_automatic = finishing.startswith("l2sync undo") and "--force" not in finishing
        if not is_automatic or self._world.now - self._host.started_at[-1] > 30 * SECOND:
            with self._world.undone.running():
                await self._ask(UndoQuery(undoing.split()[-1]))

    async def resolve(self, op: Operation) -> None:
        """Resolve all conflicts. ``n`` chooses `--keep`."""
        with self._changing():
            await self._ask(requests.ResolveQuery(_KEEP[op.n % len(_KEEP)]))

    async def decide(self, op: Operation) -> None:
        """`l2sync approve TREE` if ``n`` is set, else `l2sync restore TREE`. Nobody tells a new host to give up."""
        world, tree = self._world, self._host.named("")
        if op.n and self._host.joining and not self._host.in_doubt and self._host.joined_at is None:
            return
        for host in world.hosts:
            if host.in_doubt and op.n:
                world.record.may_count_as_new(host.number, world.now, world.unsettled(host))
        began = world.now
        is_held = (self._host in world.held_since or self._host in world.in_grace) and not self._host.in_doubt
        deletions = world.restores.held(self._host) if is_held and not op.n else []
        replaced = self._host.disks_replaced
        if not op.n:
            self._host.restored_at = began
            self._note_undone(began)
        reply = None
        with trio.move_on_after(30, shield=True):
            reply = await self._ask(requests.DecideQuery(tree) if op.n else requests.RestoreQuery(tree))
        if not op.n:
            self._note_undone(began)
        if reply is not None and reply.ok and replaced == self._host.disks_replaced:
            world.restores.succeeded(self._host, deletions)

    def _note_undone(self, began: int) -> None:
        """Tell the oracle which acts a restore of the tree may undo, from its start to its end."""
        world = self._world
        recent = Counter(act.host for act in world.record.acts if act.after is None and act.time > began - _UNHELD)
        held = [act for act in world.record.acts if recent[act.host] >= MASS or world.has_held(act.host, began)]
        deletions = [act for act in held if act.after is None]
        for act in world.record.acts:
            is_unsent_directory = act.after and act.after.kind == "dir" and not world.was_everywhere(act, world.now)
            if world.hosts[act.host].in_doubt and (act.after is None or is_unsent_directory):
                world.record.void.setdefault(act, Exemption.UNDONE)
            elif (world.hosts[act.host].in_doubt or len(deletions) >= MASS) and world.record.is_older(act):
                world.record.void[act] = Exemption.UNDONE
        if len(deletions) >= MASS:
            paths = {act.path for act in deletions}
            others = (act for act in held if act.after is not None)
            unsent = (act for act in others if act.after.kind == "dir" or not world.was_everywhere(act, world.now))
            undone = deletions + [act for act in unsent if act.path in paths or act.after.kind == "dir"]
            twins = ((act, one) for act in deletions for one in world.record.by_path[act.path] if one.after is None)
            undone += [one for act, one in twins if one.is_concurrent(act)]  # they are merged into one deletion
            world.record.void.update({act: Exemption.UNDONE for act in undone if act not in world.record.void})

    async def pause(self, op: Operation) -> None:
        """Pause the tree, and resume it after ``ms``."""
        with self._world.trouble(self._host, "pause"):
            await self._ask(requests.PauseQuery(self._host.named("")))
            await trio.sleep(op.ms / 1000)
            while await self._ask(requests.ResumeQuery(self._host.named(""))) is None:  # noqa: ASYNC110
                await trio.sleep(0.5)  # a pause outlasts a restart

    async def resume(self) -> None:
        await self._ask(requests.ResumeQuery(self._host.named("")))

    async def lock(self, op: Operation) -> None:
        """Lock a path, write ``n`` bytes to it if that is set, and unlock it after ``ms``."""
        host, world, grant = self._host, self._world, None
        if host.agent is None:
            return
        with world.trouble(host, "lock"):
            async with host.connect() as client:
                world.undone.locks.append(times := Locked(host, world.now))
                label = str(len(world.undone.locks) - 1)
                if not (await client.ask(requests.LockQuery((host.named(op.path),), 15, label))).ok:
                    return
                times.granted = world.now
                host.note(f"has the lock of {op.path}")
                grant = world.locks.granted(host, op.path)
                if op.n:
                    await _act(host, Operation("write", path=op.path, n=op.n))
                await trio.sleep(op.ms / 1000)
                grant.released, times.given_up = True, world.now
                times.open_paths = frozenset(host.open_paths())
                host.note(f"releases the lock of {op.path}")
                await client.ask(requests.UnlockQuery())
                times.released = world.now
            if grant is not None:
                grant.lost_at = world.now


def _altered(rng: Random, frame: bytes) -> bytes:
    at = rng.randrange(min(len(frame), rng.choice((32, len(frame)))))  # half of them in the header
    if rng.random() < 0.2:
        return frame[: at + 1] + rng.randbytes(rng.choice((0, len(frame) - at - 1)))
    return frame[:at] + bytes([frame[at] ^ 1 << rng.randrange(8)]) + frame[at + 1 :]


class Faults:
    """What happens to a host, each named as in `Operation.do`. Each lasts for ``ms``."""

    def __init__(self, host: Host) -> None:
        self._host, self._world, self._disk = host, host.world, host.disk
        self._segment = host.world.switch.segment

    @asynccontextmanager
    async def _down(self, op: Operation, kill: bool = True) -> AsyncIterator[None]:
        async with self._host.power:
            with self._world.trouble(self._host, "down"):
                await self._host.end(kill)
                yield
                await trio.sleep(op.ms / 1000)
                await self._host.start()

    async def kill(self, op: Operation) -> None:
        async with self._down(op):
            pass

    async def restart(self, op: Operation) -> None:
        """Stop the agent in order. ``n``: start the current release then."""
        async with self._down(op, kill=False):
            if op.n:
                self._host.release = Release.CURRENT

    async def exclude(self, op: Operation) -> None:
        """Restart the agent with the patterns in ``other``. ``n``: it is killed."""
        async with self._down(op, kill=bool(op.n)):
            self._host.exclude = op.other.split()
            self._host.configure(invited=False)

    async def ignore(self, op: Operation) -> None:
        """Set `ignore` to the patterns in ``other``. ``n``: 0 by a reload, 1 by a restart, 2 after a kill."""
        host = self._host
        if host.runs_0_2_0:
            return
        async with self._down(op, kill=op.n == 2) if op.n else host.power:
            host.ignore = op.other.split()
            host.write_configuration()
            self._world.user_acted(host)
            if not op.n:
                await host.ask(requests.ReloadQuery())

    async def unplug(self, op: Operation) -> None:
        """Pull the cable, which the host notices."""
        with self._world.trouble(self._host, "cut"):
            self._segment.set_down(self._host.port)
            if (link := self._world.switch.links.get(self._host.port)) is not None:
                link.wake()
            await trio.sleep(op.ms / 1000)
            self._segment.set_down(self._host.port, False)

    async def cut(self, op: Operation) -> None:
        """Drop a host's frames silently. ``n``: 0 all, 1 those to it, 2 those from it, 3 those with one peer."""
        port, hosts = self._host.port, self._world.hosts
        peers = [hosts[self._host.number - 1].port] if op.n == 3 else [host.port for host in hosts]
        pairs = [(peer, port) for peer in peers if op.n != 2] + [(port, peer) for peer in peers if op.n != 1]
        with self._world.trouble(self._host, "cut"), self._world.trouble(self._host, "deaf" if op.n else "cut"):
            self._world.switch.cuts.update(pairs)
            await trio.sleep(op.ms / 1000)
            self._world.switch.cuts.subtract(pairs)

    async def jam(self, op: Operation) -> None:
        """The card keeps its carrier and receives, but sends nothing. ``n``: it takes the frames all the same."""
        host, world, began = self._host, self._world, self._world.now
        ports = [port for one in world.hosts for port in (one.port, one.standby_port) if port is not None]
        faults = world.switch.cuts if op.n else world.switch.jams
        keys = [(host.port, port) for port in ports] if op.n else [host.port]
        with world.trouble(host, "cut"), world.trouble(host, "deaf"):
            faults.update(keys)
            await trio.sleep(op.ms / 1000)
            if world.cards.is_due(began) and (status := await world.status(host)) is not None:
                world.cards.jammed(host, began, status)
            faults.subtract(keys)

    async def boot(self, op: Operation) -> None:
        """Restart the agent before what it needs is there. ``n``: 1: a carrier, 2: space for its state, 3: both."""
        async with self._host.power, trio.open_nursery() as late:
            with self._world.trouble(self._host, "down"):
                await self._host.end(kill=False)
                if op.n & 1:
                    late.start_soon(self.unplug, op)
                if op.n & 2 and not self._host.full:
                    late.start_soon(self._fill, replace(op, n=1 << 20, other="state"))
                await trio.sleep(0.001)
                await self._host.start()
                await trio.sleep(op.ms / 1000)

    async def replay(self, op: Operation) -> None:
        """A stranger sends the last frames again after ``ms``. ``n``: he alters each, by a bit or by its length."""
        frames, switch = list(self._world.frames), self._world.switch
        if op.n:
            frames = list(map(partial(_altered, Random(op.n)), frames))
        with self._world.trouble(self._host, "replay"):
            await trio.sleep(op.ms / 1000)
            port = switch.add_port()
            for frame in frames:
                self._segment.transmit(port, frame, None, self._world.now)
            switch.plan()

    async def stall(self, op: Operation) -> None:
        """The disk doesn't answer the agent."""
        with self._world.trouble(self._host, "stall"):
            self._host.stalled_until = self._world.now + op.ms * 1_000_000
            await trio.sleep(op.ms / 1000)

    async def busy_logs(self, op: Operation) -> None:
        """All hosts write logs. See `busy_tree`."""
        await busy_tree.write_logs(self._world, op, _act)

    async def name_outage(self, op: Operation) -> None:
        """The name service is away or slow. ``n``: see `simulated_names`."""
        await self._world.names.outage(self._host, op)

    async def fill(self, op: Operation) -> None:
        """Leave ``n`` bytes free for the tree; 0: even its ballast is used up. ``other``: and none for the state."""
        if not self._host.full and not self._host.power.locked():
            await self._fill(op)

    async def _fill(self, op: Operation) -> None:
        with self._world.trouble(self._host, "full"):
            self._host.full = True
            if not op.n:
                (self._disk.root / disk.PRIVATE / "ballast").unlink(missing_ok=True)
            self._disk.set_free(0, op.n)
            self._disk.set_free(1, 0 if op.other else None)
            await trio.sleep(op.ms / 1000)
            self._empty()

    async def tighten(self, op: Operation) -> None:
        """Leave ``n`` bytes free for the tree, which the agent must not use up."""
        if self._host.full or self._host.power.locked():
            return
        with self._world.trouble(self._host, "full"):
            self._host.full, self._host.tight_since = True, self._world.now
            self._disk.set_free(0, op.n)
            self._world.space.tightness_begins(self._host)
            await trio.sleep(op.ms / 1000)
            if self._host.tight_since is not None:
                self._world.space.tightness_ends(self._host)
            self._empty()

    async def mount(self, op: Operation) -> None:
        """Bind-mount a file, as for a container. ``n``: write through the mount in the end."""
        host, world, began = self._host, self._world, self._world.now
        if (state := world.record.disks[host.number].view.get(op.path)) is None or state.kind != "file":
            return
        inode, replaced = self._disk.inodes[op.path], host.disks_replaced
        point = host.config.with_name(f"mount{next(world.serials)}")
        with kernel.bind_mounted(self._disk.root / op.path, point):
            host.mounted_inodes.add(inode)
            world.cost.mounted(op.path)
            await trio.sleep(op.ms / 1000)
            is_aside = any(one == inode and "aside/mounted-" in path for path, one in self._disk.inodes.items())
            if is_aside and not world.troubled(host, began) and (status := await world.status(host)) is not None:
                world.mounts.replaced_for_long(host, status)
            # 0.2.0 moves a file by a new link, and no event tells it of writes through a mount of the old one.
            is_watched = not host.ran(Release.V0_2_0, began) or self._disk.inodes.get(op.path) == inode
            # Nor does one tell any agent of a write through a name that a user has removed, to another hard link.
            own = (act for act in world.record.by_path[op.path] if act.host == host.number and act.time > began)
            is_linked = any(number == inode and not disk.is_stashed(path) for path, number in self._disk.inodes.items())
            is_watched &= not (is_linked and any(act.after is None and not act.moved for act in own))
            if op.n and inode in host.mounted_inodes and replaced == host.disks_replaced and is_watched:
                act_at_once(host, Operation("write_through", path=str(point)))
            host.mounted_inodes.discard(inode)

    def _empty(self) -> None:
        self._host.full, self._host.tight_since = False, None
        self._disk.set_free(0, None)
        self._disk.set_free(1, None)

    async def wipe(self, op: Operation) -> None:
        """Remove the private directory, as `rsync --delete` onto the root does. Only what no other host has is lost."""
        host, record = self._host, self._world.record
        if host.runs_0_2_0:
            return
        with self._world.trouble(host, "wiped"):
            shutil.rmtree(self._disk.root / disk.PRIVATE, ignore_errors=True)
            wiped = [act for act in self._world.user_acted(host) if act.before is not None]
            elsewhere = [state for one in record.disks for state in one.view.values()]
            record.wiped.update(act for act in wiped if act.before in elsewhere)

    async def snapshot(self, op: Operation) -> None:
        host, world = self._host, self._world
        if not host.joining and not host.in_doubt:
            images = disk.take_image(self._disk.root), disk.take_image(self._disk.state)
            knowledge = world.record.disks[host.number].copy()
            replaced = world.record.replaced_unsent(host.number)
            # A rename onto an equal path shows no difference, but may be unsent all the same.
            recent = (act for act in knowledge.shown.values() if act.moved and world.now - act.time < SECOND)
            unsettled = {*world.unsettled(host), *(act.path for act in recent if act.after and act.host == host.number)}
            world.snapshots[host.number] = Snapshot(*images, knowledge, sorted(unsettled), replaced)

    def _replaced(self, knowledge: Knowledge) -> None:
        """Tell the oracle that the tree is another one now."""
        with self._world.trouble(self._host, "replaced"):
            self._host.disks_replaced += 1
            self._host.mounted_inodes.clear()
            knowledge.view = self._disk.view()
            self._world.record.disk_replaced(self._host.number, knowledge)
            self._state_lost()
            for judge in self._world.judges:
                judge.disk_replaced(self._host)

    def _state_lost(self) -> None:
        self._world.record.state_lost([host.number for host in self._world.hosts if host.joining])

    async def rollback(self, op: Operation) -> None:
        """Set the whole host back to its snapshot. ``n``: from a backup of its files, so that all inodes are new.

        What was unsent in the snapshot may count as new (docs/limits.md, "By design").
        """
        host, world = self._host, self._world
        if host.number not in world.snapshots or host.runs_0_2_0:
            return
        async with self._down(op):
            if (snapshot := world.snapshots.get(host.number)) is not None:
                self._empty()
                disk.put_image(self._disk.root, snapshot.tree, exact=not op.n)
                disk.put_image(self._disk.state, snapshot.state, exact=not op.n)
                self._replaced(snapshot.knowledge.copy())
                host.in_doubt |= bool(op.n) and not (self._disk.root / disk.PRIVATE / "id").exists()  # after a wipe
                world.record.may_count_as_new(host.number, world.now, snapshot.unsettled)
                world.record.unconfirmed.update(dict.fromkeys(snapshot.replaced_unsent, world.now))

    async def rollback_tree(self, op: Operation) -> None:
        """Set only the tree back. Within a minute of the snapshot, the agent takes that for a user's changes."""
        host, world = self._host, self._world
        if host.number not in world.snapshots:
            return
        async with self._down(op):
            if (snapshot := world.snapshots.get(host.number)) is not None:
                self._empty()
                disk.put_image(self._disk.root, snapshot.tree, exact=not op.n)
                host.disks_replaced += 1
                host.in_doubt = True
                with world.trouble(host, "replaced"):
                    world.record.tree_set_back(host.number, world.user_acted(host))

    async def reinstall(self, op: Operation) -> None:
        """Replace the host by a new one, which is invited. Host 0 stays, so that the cluster goes on.

        ``n``: 1: its tree is seeded from host 0 first. ``path``: it has a file of its own there.
        ``other``: the octal mode of that file's directory, which then has the first user's group.
        """
        host, world = self._host, self._world
        if host.number == 0:
            return
        async with self._down(op):
            self._new_host(invited=True)
            if op.n:
                self._copy_tree(disk.without_private(disk.take_image(world.hosts[0].disk.root)))
            else:
                disk.erase(self._disk.root, 0o755)
                self._replaced(Knowledge())
                world.record.may_count_as_new(host.number, world.now, [""])
            first = len(world.record.acts) - (not op.n)
            if op.other:
                directory = disk.ancestors(op.path)[-1]
                act_at_once(host, Operation("mkdir", path=directory))
                act_at_once(host, Operation("chown", path=directory, other="group", n=USERS[0]))
                act_at_once(host, Operation("chmod", path=directory, n=int(op.other, 8)))
            if op.path:
                act_at_once(host, Operation("write", path=op.path))
            world.record.found.update(world.record.acts[first:])

    async def clone(self, op: Operation) -> None:
        """Replace the host by a clone of host 0, whose state directory is deleted. ``n``: only lose the state."""
        host, world = self._host, self._world
        if host.number == 0:
            return
        async with self._down(op):
            self._new_host(invited=bool(op.n) and host.joining and host.invited)  # that mark is no part of the state
            host.in_doubt = True
            if op.n:
                with world.trouble(host, "replaced"):
                    world.record.may_count_as_new(host.number, world.now, world.unsettled(host))
                    self._state_lost()
            else:
                self._copy_tree(disk.take_image(world.hosts[0].disk.root))

    def _new_host(self, invited: bool) -> None:
        host = self._host
        self._empty()
        disk.erase(self._disk.state, 0o700)
        self._world.snapshots.pop(host.number, None)
        host.release, host.joining, host.in_doubt, host.joined_at = Release.CURRENT, True, False, None
        host.configure(invited)

    def _copy_tree(self, image: disk.Image) -> None:
        host, world = self._host, self._world
        unsettled = world.unsettled(world.hosts[0])
        disk.put_image(self._disk.root, image, exact=False)
        self._replaced(world.record.disks[0].copy())
        world.record.may_count_as_new(host.number, world.now, unsettled)
