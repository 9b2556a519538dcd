"""A virtual machine of a real libvirt, as a workload: it is off before another host can start it."""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from l2sync.process.boot_clock import boot_time
from l2sync.process.descendants import descendants
from l2sync.process.guard import END_TIMES
from l2sync.workloads import domain, guard
from tests.rig.agents import wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
SECOND = 1_000_000_000
URI = "qemu:///session"
MACHINE = """\
<domain type='qemu'><name>shop</name><memory unit='MiB'>32</memory>
<os><type arch='x86_64' machine='pc'>hvm</type></os><features><acpi/></features></domain>
"""


class Libvirt:
    """The libvirt of a user without rights, whose files are all in one place."""

    def __init__(self, place: Path) -> None:
        user = pwd.getpwnam("nobody")
        self.user = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]
        self.environment = {**os.environ, "HOME": str(place), "XDG_RUNTIME_DIR": str(place)}
        self.environment |= {"XDG_CONFIG_HOME": str(place), "XDG_CACHE_HOME": str(place)}
        shutil.copy(domain.__file__, place)  # the user may not read the checkout
        for package in ("process", "workloads"):
            shutil.copytree(Path(guard.__file__).parent.with_name(package), place / "l2sync" / package)
        (place / "shop.xml").write_text(MACHINE)
        os.chown(place, user.pw_uid, user.pw_gid)
        place.chmod(0o700)
        self.place = place
        self.virsh("define", str(place / "shop.xml"))

    def virsh(self, *words: str) -> str:
        command = [*self.user, "virsh", "--quiet", "--connect", URI, *words]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=True, timeout=60)
        return done.stdout.strip()

    def is_on(self) -> bool:
        return self.virsh("domstate", "shop") == "running"

    def start(self) -> subprocess.Popen[bytes]:
        """Start the machine as the gate does."""
        words = [
            sys.executable,
            "-I",
            "-S",
            self.place / "l2sync/process/entry_point.py",
            guard.__name__,
            "0",
            "0",
            "/",
        ]
        words += [sys.executable, "-I", self.place / "domain.py", URI, "shop"]
        process = subprocess.Popen([*self.user, *words], stdin=subprocess.PIPE, env=self.environment)
        self.tell(process, 300, 300)
        assert wait(self.is_on)
        return process

    def tell(self, process: subprocess.Popen[bytes], terminate_s: float, kill_s: float) -> None:
        """Say when the machine has to be off."""
        now = boot_time()
        assert process.stdin is not None
        process.stdin.write(END_TIMES.pack(now + int(terminate_s * SECOND), now + int(kill_s * SECOND)))
        process.stdin.flush()


@pytest.fixture(scope="module")
def daemon() -> Iterator[Libvirt]:
    """One libvirtd for all tests, because each new one probes QEMU."""
    with tempfile.TemporaryDirectory(prefix="l2s-test-", dir="/dev/shm", ignore_cleanup_errors=True) as name:
        place = Path(name)
        place.chmod(0o755)
        (place / "home").mkdir()
        made = Libvirt(place / "home")
        yield made
        (file,) = made.place.rglob("libvirtd.pid")
        process = Path("/proc", file.read_text().strip())
        os.kill(int(process.name), signal.SIGTERM)
        assert wait(lambda: not process.exists())


@pytest.fixture
def libvirt(daemon: Libvirt) -> Iterator[Libvirt]:
    """Given a machine that is off."""
    yield daemon
    if daemon.is_on():
        daemon.virsh("destroy", "shop")


def test_a_machine_is_off_when_its_time_is_over(libvirt: Libvirt) -> None:
    process = libvirt.start()
    time.sleep(1)
    assert process.poll() is None
    # Given a machine without a system, which does not hear that it is to shut down
    libvirt.tell(process, 0, 1)
    process.wait(60)
    assert wait(lambda: not libvirt.is_on())


def test_a_machine_has_time_to_shut_down(libvirt: Libvirt) -> None:
    process = libvirt.start()
    began = time.monotonic()
    libvirt.tell(process, 0, 8)
    time.sleep(4)
    assert (libvirt.is_on() and process.poll() is None) or time.monotonic() - began >= 8
    process.wait(60)
    assert wait(lambda: not libvirt.is_on())


def test_a_machine_is_off_when_everything_that_guards_it_is_killed(libvirt: Libvirt) -> None:
    process = libvirt.start()
    for pid in (process.pid, *descendants(process.pid)):
        with suppress(ProcessLookupError):  # a virsh that only asked for the state
            os.kill(pid, signal.SIGKILL)
    process.wait(60)
    assert wait(lambda: not libvirt.is_on())


def test_a_machine_that_somebody_else_has_started_is_left_alone(libvirt: Libvirt) -> None:
    libvirt.virsh("start", "shop")
    words = [sys.executable, "-I", str(libvirt.place / "domain.py"), URI, "shop"]
    done = subprocess.run([*libvirt.user, *words], env=libvirt.environment, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "shop is running: shut it down first" in done.stdout
    assert libvirt.is_on()
