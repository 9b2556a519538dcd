"""What else happens while the jobs run. To add a mishap, add a class and a row of `MISHAPS`."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from functools import partial
from pathlib import Path

from tests.rig.agents import Agent, wait

from .background import Background, Pause
from .judge import Entry, admitted, snapshot
from .readers import Probe
from .sites import HOSTS, LOGS, make_directory, make_file, upload
from .trial import ARRIVAL_S, Cell, Mishap, Trial
from .users import WWW, User, acting_as

_LINE_INTERVAL_S = 0.25
"""Short enough that a log never counts as at rest."""


class OpenLogs(Mishap):
    """Each host appends to its own log in each site, and keeps it open. The jobs must arrive meanwhile."""

    def run(self) -> None:
        trial = self.trial
        logs = {f"{cell.name}/{LOGS[one.number]}": one.tree for cell in trial.cells for one in trial.cluster.agents}
        wanted = {path: trial.expected[path].pop() for path in logs}
        trial.expected |= {path: {entry._replace(content=None)} for path, entry in wanted.items()}
        with Background(partial(_append, [tree / path for path, tree in logs.items()])) as writing:
            time.sleep(2 * _LINE_INTERVAL_S)
            super().run()
            time.sleep(2 * _LINE_INTERVAL_S)  # these lines are lost if a log was replaced under its writer
        trial.expected |= {path: {one._replace(content=one.content + writing.result)} for path, one in wanted.items()}


def _append(logs: list[Path], pause: Pause) -> bytes:
    """Open the logs as root, and write as www-data, like a web server. Returns what each has received."""
    descriptors, lines = [os.open(path, os.O_WRONLY | os.O_APPEND) for path in logs], []
    with acting_as(WWW):
        while not lines or pause(_LINE_INTERVAL_S):
            lines.append(b"request %d\n" % len(lines))
            for descriptor in descriptors:
                os.write(descriptor, lines[-1])
    return b"".join(lines)


class Uploads(Mishap):
    """The other hosts each get an upload just before a site's job, and one just after it.

    An upload may keep the rights with which it was created, or have those that the job gives to an earlier one.
    """

    _SAMPLE = "sample.jpg"
    _TIMES = ("before", "after")

    def prepare(self) -> None:
        for cell in self.trial.cells:
            upload(self.trial.control / cell.name / "uploads", self._SAMPLE, cell.site.file_mode)

    def probes(self, user: User, path: str) -> list[Probe]:
        if not path.endswith(self._SAMPLE):
            return super().probes(user, path)
        names = [self._name(agent, when) for agent in self.trial.others for when in self._TIMES]
        paths = [path.replace(self._SAMPLE, name) for name in names]
        return [Probe(user, host, new, is_new=True) for host in range(HOSTS) for new in paths]

    def run(self) -> None:
        for cell in self.trial.cells:
            (changed,) = self.trial.expected.pop(f"{cell.name}/uploads/{self._SAMPLE}")
            self._upload(cell, "before", changed)
            self.trial.run_jobs([cell])
            self._upload(cell, "after", changed)
        self.trial.await_arrival(self.trial.cluster.agents)

    def _upload(self, cell: Cell, when: str, changed: Entry) -> None:
        for agent in self.trial.others:
            directory, name = agent.tree / cell.name / "uploads", self._name(agent, when)
            with contextlib.suppress(PermissionError):  # the job may have shut www-data out already
                created = upload(directory, name, cell.site.file_mode)
                choices = {created, changed._replace(content=created.content)}
                self.trial.expected[f"{cell.name}/uploads/{name}"] = choices

    @staticmethod
    def _name(agent: Agent, when: str) -> str:
        return f"{when}-on-web{agent.number}.jpg"


class HostAway(Mishap):
    """The last host's cable is pulled until the jobs have arrived on the other one."""

    def run(self) -> None:
        *online, away = self.trial.cluster.agents
        away.host.pull_cable()
        self.trial.run_jobs(self.trial.cells)
        self.trial.await_arrival(online)
        away.host.plug_cable()


class WriterRestart(Mishap):
    """The writer's agent is killed while it sends half of the jobs, and the others run before it starts again."""

    def run(self) -> None:
        trial = self.trial
        half = (len(trial.cells) + 1) // 2
        end_writer_midway(trial, trial.cells[:half], signal.SIGKILL)
        trial.run_jobs(trial.cells[half:])
        trial.writer.start()


def end_writer_midway(trial: Trial, cells: list[Cell], how: int) -> None:
    """Run jobs, and end the writer's agent as soon as another host shows the first of their changes."""
    watched = [trial.others[0].tree / cell.name / path for cell in cells for path in (".", "app", "index.html")]
    before = _change_times(watched)
    with trial.writer.stopped():
        trial.run_jobs(cells)
    end = time.monotonic() + ARRIVAL_S
    while _change_times(watched) == before and time.monotonic() < end:
        time.sleep(0.002)
    trial.writer.end(how)


def _change_times(paths: list[Path]) -> list[int] | None:
    try:
        return [path.stat().st_ctime_ns for path in paths]
    except FileNotFoundError:
        return None


class WriterDown(Mishap):
    """The writer's agent ends while it sends the jobs, and stays down until the others have missed it for a while."""

    def run(self) -> None:
        trial = self.trial
        end_writer_midway(trial, list(trial.cells), signal.SIGTERM)
        assert wait(lambda: all((agent.status() or {})["attendance"]["away"] for agent in trial.others))
        time.sleep(3)
        trial.writer.start()


class IgnoredCache(Mishap):
    """Each host has caches of its own in each site: one for www-data alone, and one that only the site protects.

    The job reaches only the writer's. The others' may lose rights, but only to keep out those whom the site kept out.
    """

    ignored = ("cache",)
    _MODES = (("cache", 0o770), ("uploads/cache", 0o755))

    def prepare(self) -> None:
        trial = self.trial
        modes = {f"{cell.name}/{path}": mode for cell in trial.cells for path, mode in self._MODES}
        for tree in (trial.control, *(agent.tree for agent in trial.cluster.agents)):
            for path, mode in modes.items():
                make_directory(tree / path, mode, WWW.uid)
                make_file(tree / path / "page", "cached", mode & 0o666, WWW.uid)
        self._caches = list(modes)
        self._before = snapshot(trial.control)
        self._admitted = admitted(trial.control, self._caches)
        self._in_parents = admitted(trial.control, {os.path.dirname(path) for path in modes})

    def faults(self) -> list[str]:
        trial = self.trial
        faults = [
            f"{path} on the writer is not as the job left it"
            for path in self._caches
            if self._cache(trial.writer.tree, path) != self._cache(trial.control, path)
        ]
        for agent in trial.others:
            # An owner can't be kept out by a mode.
            gained = [(user, path) for user, path in admitted(agent.tree, self._caches) - self._admitted if user != WWW]
            faults += [f"{path} on web{agent.number} is disclosed to {user.name}" for user, path in gained]
            lost = self._admitted & admitted(trial.control, self._caches) - admitted(agent.tree, self._caches)
            faults += [f"{path} on web{agent.number} is closed to {user.name}" for user, path in lost]
            faults += self._needless_changes(agent)
        return faults

    def _needless_changes(self, agent: Agent) -> list[str]:
        parents = {os.path.dirname(path) for path in self._caches}
        opened = {parent for _, parent in admitted(agent.tree, parents) - self._in_parents}
        # An agent doesn't know a user's groups, so a closed site's new owner may be in that of `uploads`.
        sites = {cell.name: (self._before[cell.name], os.stat(agent.tree / cell.name)) for cell in self.trial.cells}
        handed_over = (site for site, (was, now) in sites.items() if now.st_uid != was.uid and not was.mode & 0o011)
        opened |= {f"{site}/uploads" for site in handed_over}
        faults = []
        for path in self._caches:
            was, page = self._before[path], self._before[f"{path}/page"]
            now, page_now = self._cache(agent.tree, path)
            if os.path.dirname(path) in opened:
                is_right = (now.uid, now.gid, page_now.content) == (was.uid, was.gid, page.content)
            else:
                is_right = (now, page_now) == (was, page)
            faults += [f"{path} on web{agent.number} was {was}, and is {now}"] * (not is_right)
        return faults

    @staticmethod
    def _cache(tree: Path, path: str) -> tuple[Entry, Entry]:
        return Entry.of(tree / path), Entry.of(tree / path / "page")


MISHAPS: dict[str, type[Mishap]] = {
    "none": Mishap,
    "logs": OpenLogs,
    "uploads": Uploads,
    "away": HostAway,
    "restart": WriterRestart,
    "cache": IgnoredCache,
}
