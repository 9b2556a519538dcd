"""How hooks run: as their user, with nothing of root's, and so that nothing is left of them."""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from l2sync.agent.config.hooks import HookSection
from l2sync.hooks import launch
from l2sync.hooks.launch import Busy, Launcher, Outcome
from l2sync.hooks.schedule import Schedule, Work
from l2sync.process.descendants import adopt_orphans, descendants, with_environment
from l2sync.schema.events import Event, EventsTold
from tests.own_user import own_name
from tests.rig.agents import wait

pytestmark = pytest.mark.slow
ME = own_name()
NAME = f"test{os.getpid()}"
"""Processes are found by their hook's name, so each pytest worker has its own."""
needs_root = pytest.mark.root


@pytest.fixture(autouse=True)
def whole_output(monkeypatch: pytest.MonkeyPatch) -> None:
    """No stall cuts off the last output of a hook."""
    monkeypatch.setattr(launch, "REST_S", 20.0)


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that every user may write to, unlike that of pytest."""
    with tempfile.TemporaryDirectory(prefix="l2s-hooks-") as made:
        os.chmod(made, 0o777)
        yield Path(made)


async def run(place: Path, script: str, work: Work | None = None, **options: object) -> tuple[Outcome, str]:
    written = list[bytes]()
    hook = HookSection(("sh", "-c", script), **{"name": NAME, "user": ME} | options)
    launcher = Launcher(place, {"www": "/srv/www"})
    before = set(descendants(os.getpid()))  # of other tests
    with trio.fail_after(60):
        outcome = await launcher.run(hook, work or Work("www"), written.append)
    assert with_environment(f"L2SYNC_HOOK={NAME}".encode()) == []
    assert set(descendants(os.getpid())) <= before
    return outcome, b"".join(written).decode(errors="surrogateescape")


async def test_a_hook_gets_the_paths_and_the_facts(place: Path) -> None:
    work = Work("www", {"batch": None}, text="2 paths have changed\n", paths={b"a\nb": None, b"\xff": None})
    script = "tr '\\0' '|'; echo; echo $L2SYNC_EVENT $L2SYNC_TREE $L2SYNC_ROOT $L2SYNC_TEXT; pwd; umask"
    assert await run(place, script, work) == (
        Outcome(),
        "a\nb|\udcff|\nbatch www /srv/www 2 paths have changed\n/\n0022\n",
    )


async def test_a_hook_gets_nothing_else(place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SECRET", "x")
    descriptor = os.open("/", os.O_RDONLY)
    os.set_inheritable(descriptor, True)
    _, told = await run(place, "env | cut -d= -f1 | sort | tr '\\n' ' '; ls /proc/self/fd | wc -l; echo x >&0")
    os.close(descriptor)
    names, *others = told.splitlines()
    assert {name for name in names.split()[:-1] if not name.startswith("L2SYNC_")} <= {
        "HOME", "LANG", "LOGNAME", "PATH", "PWD", "SHELL", "SHLVL", "USER", "_", "OLDPWD",
    }  # fmt: skip
    assert names.split()[-1] == "4", "ls itself has opened the fourth"
    assert others and "sh:" in others[0], "nobody can write to the list of paths"


async def test_no_text_of_another_host_keeps_a_hook_from_running(place: Path) -> None:
    schedule = Schedule(position=1)
    texts = ["a\0b", "\U0001f600" * 20_000, "\U0001f600" * 20_000, "c"]
    events = [Event(2 + at, 0, "held", text, "www", text, text) for at, text in enumerate(texts)]
    schedule.take(EventsTold(tuple(events), 9), 0)
    assert await run(place, 'printf %s "$L2SYNC_TEXT"', schedule.work) == (Outcome(), "a\\x00b\nc\n")
    schedule = Schedule(position=1)
    schedule.take(EventsTold(tuple(events[:2]), 9), 0)
    assert (await run(place, "true", schedule.work))[0] == Outcome()


async def test_a_hook_never_gets_a_part_of_a_path(place: Path) -> None:
    """It could be the path of another file."""
    work = Work("www", {"conflict": None}, subject="a/" * 15_000 + "b")
    assert await run(place, 'echo "($L2SYNC_SUBJECT)"', work) == (Outcome(), "()\n")


@needs_root
async def test_a_hook_can_open_its_own_streams(place: Path) -> None:
    script = "echo out >/dev/stdout; echo error >/dev/stderr; tr '\\0' '\\n' </dev/stdin"
    work = Work("www", paths={b"a": None})
    assert await run(place, script, work, user="daemon") == (Outcome(), "out\nerror\na\n")


@needs_root
async def test_a_hook_is_its_user_with_all_groups_and_no_more(place: Path) -> None:
    told = (await run(place, "id -u; id -G; grep -E 'Cap(Eff|Prm|Inh)|Groups' /proc/self/status", user="daemon"))[1]
    user, groups, *status = told.splitlines()
    entry = pwd.getpwnam("daemon")
    assert int(user) == entry.pw_uid
    assert {*map(int, groups.split())} == {*os.getgrouplist("daemon", entry.pw_gid)}
    assert all(int(line.split()[1], 16) == 0 for line in status if line.startswith("Cap"))


@needs_root
async def test_a_hook_cannot_touch_its_guard(place: Path) -> None:
    script = "kill -9 $PPID; kill -STOP $PPID; cat /proc/$PPID/environ; ls -l /proc/$PPID/fd; exit 0"
    outcome, told = await run(place, script, user="daemon")
    assert outcome == Outcome() and told.count("denied") + told.count("permitted") >= 4, told


async def test_what_cannot_run_says_why(place: Path) -> None:
    launcher = Launcher(place, {})
    for hook, why in (
        (HookSection(("no-such-program",), name="a", user=ME), b"no-such-program: No such file"),
        (HookSection(("true",), name="a", user="no-such-user"), b"this host has no user no-such-user"),
    ):
        written = list[bytes]()
        outcome = await launcher.run(hook, Work(), written.append)
        assert outcome.status == 127 and why in b"".join(written)


@pytest.mark.system
async def test_a_hook_that_hangs_is_ended_with_all_its_children(place: Path) -> None:
    script = f"trap '' TERM; (trap '' TERM; setsid sleep 1000) & echo $! >{place}/up; while :; do sleep 0.1; done"
    began = time.monotonic()
    outcome, _ = await run(place, script, timeout=6)  # the shell must have set its trap by then
    assert outcome.reason == "it timed out after 6 s" and 6 + 5 < time.monotonic() - began < 25


# Each process lives for a moment only, and leaves its group and its session. It gives up by itself after a while.
RABBIT = """
#include <time.h>
#include <unistd.h>
int main(void) {
    time_t end = time(0) + 60;
    for (int twins = 0; twins < 3; twins++) fork();
    while (time(0) < end) { if (fork()) _exit(0); setsid(); }
    return 0;
}
"""


@pytest.mark.system
@pytest.mark.skipif(shutil.which("gcc") is None, reason="gcc is not installed")
async def test_a_hook_that_runs_away_is_caught(place: Path) -> None:
    (place / "rabbit.c").write_text(RABBIT)
    await trio.run_process(["gcc", "-o", place / "rabbit", place / "rabbit.c"])
    outcome, _ = await run(place, f"{place}/rabbit; sleep 1000", timeout=0.5)
    assert outcome.reason


async def test_a_hook_that_ends_in_time_after_all_has_not_succeeded(place: Path) -> None:
    outcome, _ = await run(place, "trap 'exit 0' TERM; while :; do sleep 0.1; done", timeout=0.5)
    assert outcome.reason == "it timed out after 0.5 s"


async def test_what_a_hook_leaves_behind_ends_with_it(place: Path) -> None:
    assert (await run(place, "setsid sleep 1000 & exit 0"))[0] == Outcome()


@needs_root
async def test_a_hook_that_stops_itself_holds_up_nobody(place: Path) -> None:
    outcome, _ = await run(place, "kill -STOP $$", user="daemon", timeout=0.5)
    assert outcome.reason == "it timed out after 0.5 s"


async def test_a_hook_whose_guard_is_killed_ends_too(place: Path) -> None:
    adopt_orphans()
    try:
        outcome, _ = await run(place, "setsid sleep 1000 & kill -9 $PPID; sleep 1000")
    finally:
        adopt_orphans(False)
    assert outcome.reason == f"it was killed by signal {int(signal.SIGKILL)}"


async def test_a_hook_runs_once_at_a_time_whoever_starts_it(place: Path) -> None:
    hook = HookSection(("sh", "-c", f"touch {place}/up; sleep 1000"), name="test", user=ME)
    before = set(descendants(os.getpid()))  # of other tests
    async with trio.open_nursery() as nursery:
        nursery.start_soon(Launcher(place, {}).run, hook, Work(), lambda part: None)
        assert await trio.to_thread.run_sync(wait, (place / "up").exists, 60)
        with pytest.raises(Busy, match="the hook test is running already"):
            await Launcher(place, {}).run(hook, Work(), lambda part: None)
        nursery.cancel_scope.cancel()
    assert set(descendants(os.getpid())) <= before, "a cancelled run has ended"


async def test_endless_output_is_slowed_down(place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first MiB comes without a pause. The next 256 KiB take more than half a second."""
    written, slow_at = 0, list[float]()

    def count(part: bytes) -> None:
        nonlocal written
        written += len(part)
        if written > 1 << 20:
            pause.undo()
            slow_at.append(time.monotonic())
        if written > 1280 << 10:
            enough.cancel()

    hook = HookSection(("cat", "/dev/zero"), name="test", user=ME)
    with monkeypatch.context() as pause, trio.fail_after(60), trio.CancelScope() as enough:
        pause.setattr(launch, "PAUSE_S", 3600)
        await Launcher(place, {}).run(hook, Work(), count)
    assert enough.cancelled_caught and slow_at[-1] - slow_at[0] > 0.5
