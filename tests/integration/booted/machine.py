"""Debian booted in containers, systemd being their first process, on one Ethernet segment."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from l2sync.cli.demo.lab import Lab
from l2sync.cli.demo.lab import sweep as lab_sweep
from tests.rig.agents import PATIENCE_S, wait

INTERFACE = "host0"
"""What systemd-nspawn calls the machine's end of its cable."""
_PLACE = Path("/dev/shm")
"""Where the machines' files are (1 GB): to remove them from a disk may take longer than all else."""
_MACHINES = re.compile(r"l2s-(\d+)-\d+-machines")
"""The directory of one run: the process that made it."""
_DOWNLOADS = re.compile(r"\b(apt|apt-get|pip) install\b")
_CGROUPS = ("/sys/fs/cgroup/unified", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup")
_ENVIRONMENT = {
    "HOME": "/root",
    "LANG": "C.UTF-8",
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "DEBIAN_FRONTEND": "noninteractive",
}


class Machine:
    """One machine: a root of its own over others' that stay as they are, and its processes while it runs."""

    def __init__(self, room: Room, name: str, under: Sequence[Path]) -> None:
        self.name = name
        self._id = f"{room.place.name}-{name}"
        self._bridge = f"/run/netns/{room.lab.bridge}"
        place = room.place / name
        self.own, self.root = place / "own", place / "root"
        for made in (self.own, self.root, place / "work"):
            made.mkdir(parents=True)
        layers = f"lowerdir={':'.join(map(str, under))},upperdir={self.own},workdir={place / 'work'}"
        subprocess.run(["mount", "-t", "overlay", "l2s", "-o", layers, self.root], check=True)
        (self.root / "etc/hostname").write_text(f"{name}\n")
        (self.root / "etc/machine-id").write_text("")  # systemd draws another
        self._log = place / "console"
        self._nspawn: subprocess.Popen[bytes] | None = None
        self._first = 0
        self._options: tuple[str, ...] = ()
        self.network = "--network-bridge=br0"
        """The option of systemd-nspawn that connects it."""

    def boot(self, *options: str) -> None:
        """Start it, and wait until systemd has nothing left to do. ``options``: nspawn's, by default the last ones."""
        self._options = options = options or self._options
        enter = ""
        for top in filter(os.path.isdir, _CGROUPS):
            if os.path.exists(f"{top}/cgroup.procs"):
                enter += f"mkdir -p {top}/{self._id} && echo $$ >{top}/{self._id}/cgroup.procs && "
        nspawn = ["systemd-nspawn", "--quiet", "-D", str(self.root), "--boot", "--register=no", "--keep-unit"]
        nspawn += [f"--machine={self._id}", f"--hostname={self.name}", self.network, "--link-journal=no"]
        # A real host has these calls, but systemd-nspawn 252 denies them.
        nspawn += ["--system-call-filter=landlock_create_ruleset landlock_add_rule landlock_restrict_self"]
        nspawn += ["--resolv-conf=off", "--console=read-only", *options]
        command = ["sh", "-c", enter + 'exec nsenter "$@"', "sh", f"--net={self._bridge}", *nspawn]
        with open(self._log, "ab") as log:
            environment = {**os.environ, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"}
            self._nspawn = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True, env=environment
            )
        assert wait(self._is_up), f"{self.name} does not boot:\n{self._log.read_text(errors='replace')[-3000:]}"

    def _is_up(self) -> bool:
        assert self._nspawn is not None and self._nspawn.poll() is None, self._log.read_text(errors="replace")[-3000:]
        self._first = 0
        for child in Path(f"/proc/{self._nspawn.pid}/task/{self._nspawn.pid}/children").read_text().split():
            with contextlib.suppress(OSError):
                if os.readlink(f"/proc/{child}/ns/pid") != os.readlink("/proc/self/ns/pid"):
                    self._first = int(child)
        return self._first > 0 and self.run("systemctl is-system-running").stdout.strip() in ("running", "degraded")

    def shell(self, *, network: bool = False) -> list[str]:
        """The command that runs its next argument in a shell there."""
        # What a line does must never be done to this host.
        assert self._first > 0 and self._nspawn is not None and self._nspawn.poll() is None, f"{self.name} does not run"
        spaces = ["-m", "-u", "-i", "-p", "-C", *([] if network else ["-n"])]
        return ["nsenter", "-t", str(self._first), *spaces, "sh", "-c"]

    def run(self, line: str, *, network: bool = False, cwd: str = "/root") -> subprocess.CompletedProcess[str]:
        """A line for the shell there. ``network``: it sees this host's interfaces, to get packages over them."""
        return subprocess.run(
            [*self.shell(network=network), f"cd {cwd} && {line}"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            env=_ENVIRONMENT,
            timeout=900,  # packages are installed by it: only what hangs shall be ended
        )

    def do(self, line: str, *, network: bool = False, cwd: str = "/root") -> str:
        """A line that must succeed; what it prints."""
        done = self.run(line, network=network, cwd=cwd)
        assert done.returncode == 0, f"{self.name}: {line}\nexit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout

    def type(self, lines: Sequence[str], *, cwd: str = "/root") -> str:
        """Run lines of the manual, with this host's network for those that install packages; returns their output."""
        return "".join(self.do(line, network=bool(_DOWNLOADS.search(line)), cwd=cwd) for line in lines)

    def poll(
        self, line: str, wanted: Callable[[subprocess.CompletedProcess[str]], bool], seconds: float = PATIENCE_S
    ) -> None:
        """Repeat a line until its result is as wanted. The pauses grow, because many lines start an interpreter."""
        end, pause = time.monotonic() + seconds, 0.1
        while not wanted(done := self.run(line)):
            assert time.monotonic() < end, f"{self.name}: {line}\nexit {done.returncode}\n{done.stdout}{done.stderr}"
            time.sleep(pause)
            pause = min(2 * pause, 1.0)

    def until(self, line: str, text: str, seconds: float = PATIENCE_S) -> None:
        """Wait until what a line prints has this in it."""
        self.poll(line, lambda done: text in done.stdout + done.stderr, seconds)

    def halt(self) -> None:
        """Shut it down, in good order if it can."""
        if self._nspawn is not None:
            self._nspawn.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._nspawn.wait(30)
            self._nspawn.kill()
            self._nspawn.wait()
            self._nspawn, self._first = None, 0
        _forget(self._id, self.root)

    def kill(self) -> None:
        """End all its processes at once, as a power failure does."""
        assert self._first > 0, f"{self.name} does not run"
        os.kill(self._first, signal.SIGKILL)
        self.halt()

    def remove(self) -> None:
        """End it, and leave nothing of it but its own files."""
        self.halt()
        subprocess.run(["umount", "--quiet", self.root], check=False)


class Room:
    """Machines on one segment, and where their files are; all of it goes at the end."""

    def __init__(self) -> None:
        self.lab = Lab()
        self._left = contextlib.ExitStack()

    def __enter__(self) -> Room:
        _sweep()
        self._left.enter_context(self.lab)
        self.place = _PLACE / f"{self.lab.name}-machines"
        self.place.mkdir(mode=0o755)
        self._left.callback(shutil.rmtree, self.place)
        return self

    def __exit__(self, *error: object) -> None:
        self._left.close()

    def add(self, name: str, under: Sequence[Path]) -> Machine:
        """One more machine, not running yet; ``under``: the roots that it begins from, the newest first."""
        machine = Machine(self, name, under)
        self._left.callback(machine.remove)
        return machine


def _sweep() -> None:
    """Remove what a run that was killed has left; its lab has been swept with all that ran in it."""
    lab_sweep()
    for place in _PLACE.iterdir():
        ours = _MACHINES.fullmatch(place.name)  # others' directories there begin with l2s, too
        if ours is None or Path(f"/proc/{ours[1]}").exists():
            continue
        for machine in place.iterdir():
            _forget(f"{place.name}-{machine.name}", machine / "root")
            subprocess.run(["umount", "--quiet", machine / "root"], check=False)
        shutil.rmtree(place)


def _forget(machine: str, root: Path) -> None:
    """Remove what systemd-nspawn leaves of a machine that has ended."""
    for top in _CGROUPS:
        _remove_cgroup(Path(top, machine))
    status = root.stat()
    Path(f"/run/systemd/nspawn/locks/inode-{status.st_dev}:{status.st_ino}").unlink(missing_ok=True)
    for made in (f"propagate/{machine}", "propagate", "locks", ""):
        with contextlib.suppress(OSError):  # others may run
            os.rmdir(f"/run/systemd/nspawn/{made}")


def _remove_cgroup(top: Path) -> None:
    """End what is left in a control group, and remove it: a machine outlives a systemd-nspawn that was killed."""
    for place, _, _ in os.walk(top, topdown=False):
        for _ in range(100):
            with contextlib.suppress(OSError):
                for process in Path(place, "cgroup.procs").read_text().split():
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(int(process), signal.SIGKILL)
                os.rmdir(place)
                break
            time.sleep(0.02)


def check_warnings(machine: Machine) -> list[str]:
    """The lines that `l2sync check` prints as errors, but for a true one: the machine's root is an overlayfs."""
    return [line for line in machine.run("l2sync check").stderr.splitlines() if "memory-mapped files" not in line]
