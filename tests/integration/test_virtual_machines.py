"""A virtual machine of a real libvirt, as a workload: it is off before another host can start it."""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from l2sync.process.boot_clock import boot_time
from l2sync.process.descendants import send_signal, with_environment
from l2sync.process.output import Output
from l2sync.schema.workloads import Workload
from l2sync.workloads.engine import KILL_REASONS, RunningWorkload
from l2sync.workloads.libvirt_engine import LibvirtEngine
from l2sync.workloads.supervisor import Supervisor
from tests.rig.agents import PATIENCE_S, wait
from tests.unit.workloads.quorum_settings import QuorumSettings

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]
SECOND = 1_000_000_000
URI = "qemu:///session"
NAME = "büro 1"
SHOP = Workload(name="shop", engine="libvirt", unit=NAME)
MACHINE = f"""\
<domain type='qemu'><name>{NAME}</name><memory unit='MiB'>32</memory>
<metadata><app:note xmlns:app='urn:example'>kept</app:note></metadata>
<os><type arch='x86_64' machine='pc'>hvm</type></os><features><acpi/></features></domain>
"""
"""It has no operating system, so it ignores a request to shut down."""


class Libvirt:
    """The libvirt of an unprivileged user, whose files are all in one place."""

    def __init__(self, place: Path) -> None:
        user = pwd.getpwnam("nobody")
        self.place = place
        self._user = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]
        self._environment = dict.fromkeys(("HOME", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"), str(place))
        self._daemon: subprocess.Popen[bytes] | None = None
        (place / "shop.xml").write_text(MACHINE)
        os.chown(place, user.pw_uid, user.pw_gid)
        place.chmod(0o700)
        # libvirtd admits only its own user. So the engine gets a virsh that runs as that, and starts no libvirtd.
        virsh = [*self._user, "env", *map("=".join, self._environment.items()), "LIBVIRT_AUTOSTART=0"]
        self.programs = place.with_name("bin")
        self.programs.mkdir()
        self.calls = place.with_name("calls")
        script = f'echo "$*" >>{self.calls}\nexec {shlex.join(virsh)} {shutil.which("virsh")} "$@"'
        (self.programs / "virsh").write_text(f"#!/bin/sh\n{script}\n")
        (self.programs / "virsh").chmod(0o755)

    def start(self) -> None:
        """Start libvirtd, unless it runs."""
        if self._daemon is None:
            self._daemon = subprocess.Popen([*self._user, "libvirtd"], env=os.environ | self._environment)
            assert wait(lambda: self._run("list").returncode == 0)

    def end(self, how: int) -> None:
        """End libvirtd with a signal."""
        assert self._daemon is not None
        self._daemon.send_signal(how)
        self._daemon.wait(PATIENCE_S)
        self._daemon = None

    def virsh(self, *words: str) -> str:
        done = self._run(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def _run(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.programs / "virsh"), "--quiet", "--connect", URI, *words]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_S)

    def qemu(self) -> list[int]:
        """The VM's process, if it runs. This needs no libvirtd."""
        ours = with_environment(f"HOME={self.place}".encode())
        return [pid for pid in ours if _program(pid).startswith("qemu-system")]


def _program(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text()
    except OSError:
        return ""


@pytest.fixture(scope="module")
def daemon() -> Iterator[Libvirt]:
    """One libvirt for all tests, because each new one probes QEMU."""
    with tempfile.TemporaryDirectory(prefix="l2s-test-", dir="/dev/shm", ignore_cleanup_errors=True) as name:
        place = Path(name)
        place.chmod(0o755)
        (place / "home").mkdir()
        made = Libvirt(place / "home")
        try:
            made.start()
            made.virsh("define", str(made.place / "shop.xml"))
            yield made
            made.end(signal.SIGTERM)
        finally:
            send_signal(with_environment(f"HOME={made.place}".encode()), signal.SIGKILL)


@pytest.fixture
def libvirt(daemon: Libvirt, monkeypatch: pytest.MonkeyPatch) -> Iterator[Libvirt]:
    """Given a VM that is off, and engines that use this libvirt."""
    monkeypatch.setenv("PATH", f"{daemon.programs}:{os.environ['PATH']}")
    monkeypatch.setenv("LIBVIRT_DEFAULT_URI", URI)
    monkeypatch.setenv("L2SYNC_TEST_PLACE", str(daemon.place))
    yield daemon
    daemon.start()
    if daemon.virsh("list", "--uuid"):
        daemon.virsh("destroy", NAME)


async def until(done: Callable[[], object]) -> None:
    with trio.fail_after(PATIENCE_S):
        while not done():  # noqa: ASYNC110  it looks at processes
            await trio.sleep(0.2)


def guards(libvirt: Libvirt) -> list[int]:
    """The guard of the VM, and all that it has started."""
    ours = set(with_environment(f"L2SYNC_TEST_PLACE={libvirt.place}".encode()))
    return [pid for pid in with_environment(b"L2SYNC_WORKLOAD=shop") if pid in ours]


def kill_guards(libvirt: Libvirt) -> None:
    while pids := guards(libvirt):
        send_signal(pids, signal.SIGKILL)


class Run:
    """One run of the VM by the engine."""

    def __init__(self, running: RunningWorkload, output: Output) -> None:
        self.running, self.output = running, output
        self.reason = ""
        """Why it has ended, once it has."""

    def end_in(self, terminate_s: float, kill_s: float) -> None:
        now = boot_time()
        self.running.end_at(now + int(terminate_s * SECOND), now + int(kill_s * SECOND))

    async def watch(self) -> None:
        self.reason = await self.running.wait()

    async def ended(self) -> str:
        await until(lambda: self.reason)
        return self.reason


@asynccontextmanager
async def started(libvirt: Libvirt, watched: bool = True) -> AsyncIterator[Run]:
    """Run the VM. Unless it is ``watched``, the gate does nothing from then on, as if it were dead."""
    output = Output()
    run = Run(await LibvirtEngine().start(SHOP, 1, "/", output), output)
    async with trio.open_nursery() as nursery:
        run.end_in(600, 600)
        if watched:
            nursery.start_soon(run.watch)
        try:
            with trio.fail_after(PATIENCE_S):
                while libvirt.virsh("domstate", NAME) != "running" or not await run.running.measure():
                    assert not run.reason, output.text()
                    await trio.sleep(0.1)
            yield run
        finally:
            libvirt.start()
            kill_guards(libvirt)
        if not watched:
            await run.watch()


async def test_a_machine_has_time_to_shut_down_and_is_then_off(libvirt: Libvirt) -> None:
    definition = libvirt.virsh("dumpxml", NAME)
    async with started(libvirt) as run:
        assert ">kept</app:note>" in libvirt.virsh("dumpxml", NAME)
        run.end_in(0, 600)
        await until(lambda: " shutdown " in libvirt.calls.read_text())
        await trio.sleep(1)
        assert libvirt.qemu() and not run.reason
        run.end_in(0, 0)
        assert await run.ended() in KILL_REASONS and not libvirt.qemu()
    assert libvirt.virsh("dumpxml", NAME) == definition


@pytest.mark.skipif(not Path("/usr/share/locale/de/LC_MESSAGES/libvirt.mo").exists(), reason="left out: libvirt-l10n")
async def test_a_machine_that_is_off_ends_its_run_in_any_language(
    libvirt: Libvirt, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LC_ALL", "en_US.UTF-8")
    monkeypatch.setenv("LANGUAGE", "de")
    monkeypatch.setenv("LOCPATH", str(libvirt.programs))
    # LANGUAGE applies in any locale that is not named C.
    (libvirt.programs / "en_US.UTF-8").symlink_to("/usr/lib/locale/C.utf8")
    assert libvirt.virsh("domstate", NAME) == "ausgeschaltet"
    output = Output()
    run = Run(await LibvirtEngine().start(SHOP, 1, "/", output), output)
    run.end_in(600, 600)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run.watch)
        await until(lambda: run.reason or libvirt.virsh("domstate", NAME) == "laufend")
        libvirt.virsh("destroy", NAME)
    assert run.reason == "it has ended with status 0", output.text()


async def test_a_machine_is_off_when_everything_that_guards_it_is_killed(libvirt: Libvirt) -> None:
    async with started(libvirt, watched=False):
        kill_guards(libvirt)
        assert wait(lambda: not libvirt.qemu())


async def test_the_guard_destroys_a_machine_after_a_crash_of_libvirtd(libvirt: Libvirt) -> None:
    async with started(libvirt, watched=False):
        libvirt.end(signal.SIGKILL)
        assert libvirt.qemu()
        libvirt.start()
        assert wait(lambda: not libvirt.qemu() and not guards(libvirt))


async def test_a_run_does_not_end_while_its_machine_is_out_of_reach(libvirt: Libvirt) -> None:
    async with started(libvirt) as run:
        libvirt.end(signal.SIGKILL)
        await until(lambda: "waiting for libvirt to confirm that the VM is off" in run.output.text())
        assert "the connection to libvirt is lost" in run.output.text()
        run.end_in(0, 0)
        await until(lambda: not guards(libvirt))
        await trio.sleep(1)
        assert libvirt.qemu() and not run.reason
        libvirt.start()
        await run.ended()
        assert not libvirt.qemu()


async def test_an_orderly_restart_of_libvirtd_is_a_failure_of_the_run(libvirt: Libvirt) -> None:
    async with started(libvirt) as run:
        libvirt.end(signal.SIGTERM)
        libvirt.start()
        assert await run.ended() == "it has ended with status 1"
        assert "the connection to libvirt is lost" in run.output.text() and not libvirt.qemu()


async def test_a_new_gate_destroys_a_machine_that_has_no_lock(libvirt: Libvirt) -> None:
    async with started(libvirt, watched=False):
        # A VM whose guard runs is no orphan
        await LibvirtEngine().destroy_orphans()
        assert libvirt.qemu()
        libvirt.end(signal.SIGKILL)
        kill_guards(libvirt)
        async with trio.open_nursery() as nursery:
            # The workload is not declared any more, and the gate is up before libvirtd
            nursery.start_soon(Supervisor(QuorumSettings(), {"libvirt": LibvirtEngine()}).run)
            await trio.sleep(0.5)
            assert libvirt.qemu()
            libvirt.start()
            await until(lambda: not libvirt.qemu())
            nursery.cancel_scope.cancel()


async def test_an_orphan_is_destroyed_before_the_next_run(libvirt: Libvirt) -> None:
    async with started(libvirt, watched=False):
        orphan = libvirt.qemu()
        libvirt.end(signal.SIGKILL)
        kill_guards(libvirt)
        libvirt.start()
        async with started(libvirt):
            assert libvirt.qemu() not in ([], orphan)


async def test_a_machine_that_somebody_else_has_started_is_left_alone(libvirt: Libvirt) -> None:
    async with started(libvirt):
        pass
    libvirt.virsh("start", NAME)
    theirs = libvirt.qemu()
    engine = LibvirtEngine()
    await engine.destroy_orphans()
    assert "is running already: shut it down first" in await (await engine.start(SHOP, 1, "/", Output())).wait()
    assert theirs and libvirt.qemu() == theirs


async def test_a_machine_that_is_not_defined_says_so(libvirt: Libvirt) -> None:
    running = await LibvirtEngine().start(Workload(name="other", engine="libvirt"), 1, "/", Output())
    assert await running.wait() == "other can't be started: failed to get domain 'other'"
