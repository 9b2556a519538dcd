"""`l2sync hooks` as a process: one run for each batch, and none lost, whatever is killed."""

from __future__ import annotations

import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.own_user import own_name
from tests.rig.agents import PATIENCE_S, wait

from .journal import JournalAgent

pytestmark = pytest.mark.slow
CONFIG = """\
[cluster]
name = "c"
key_file = "/k"
interface = "eth0"
[node]
state_dir = "{place}/state"
control_socket = "{place}/sock"
[[tree]]
name = "www"
path = "/srv/www"
[[tree]]
name = "etc"
path = "/srv/etc"
"""
HOOK = """\
[[hook]]
name = "{name}"
tree = "{tree}"
user = "{user}"
run = ["sh", "-c", {script!r}]
{more}
"""


class Host:
    """A host with a scripted agent, and with `l2sync hooks`."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.config = place / "l2sync.toml"
        self.config.write_text(CONFIG.format(place=place))
        self.agent = JournalAgent(place / "sock")
        self.process: subprocess.Popen[bytes] | None = None

    def hook(self, name: str, script: str, tree: str = "www", more: str = "") -> None:
        """Configure a hook. ``script``: without quotes."""
        me = own_name()
        with open(self.config, "a") as file:
            file.write(HOOK.format(name=name, tree=tree, user=me, script=script, more=more))

    def start(self) -> None:
        command = [sys.executable, "-m", "l2sync.cli", "hooks", "--config", str(self.config)]
        with open(self.place / "log", "ab") as log:
            self.process = subprocess.Popen(command, stderr=log)

    def up(self) -> None:
        """Start, and wait until all hooks get their events."""
        self.agent.hooks = ()
        self.start()
        assert wait(lambda: bool(self.agent.hooks) and self.states() <= {"ready"}), self.log()

    def states(self) -> set[str]:
        return {hook.state for hook in self.agent.hooks}

    def end(self, how: int = signal.SIGTERM) -> int:
        assert self.process is not None
        process, self.process = self.process, None
        process.send_signal(how)
        return process.wait(PATIENCE_S)

    def barrier(self) -> str:
        """A line for a hook that waits for one `release`."""
        return f"until rm {self.place}/go 2>/dev/null; do sleep 0.05; done"

    def release(self) -> None:
        (self.place / "go").touch()

    def runs(self, name: str = "runs") -> list[str]:
        """What the hooks have written into this file."""
        file = self.place / name
        return file.read_text().splitlines() if file.exists() else []

    def log(self) -> str:
        return (self.place / "log").read_text()


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    made = Host(tmp_path)
    yield made
    if made.process is not None:
        made.end()
    made.agent.stop()


@pytest.mark.system
def test_a_batch_is_one_run(host: Host) -> None:
    host.hook("all", f"tr '\\0' ' ' >>{host.place}/runs; echo >>{host.place}/runs")
    host.hook("conf", f"tr '\\0' ' ' >>{host.place}/conf; echo >>{host.place}/conf", more='paths = ["*.conf"]')
    host.agent.add(b"before")
    host.up()
    host.agent.add(b"a", b"b.conf", goes_on=True)
    host.agent.add(b"c")
    assert wait(lambda: host.runs() == ["a b.conf c "] and host.runs("conf") == ["b.conf "]), host.log()
    host.agent.add(b"elsewhere", tree="etc")
    host.agent.add(b"d")
    assert wait(lambda: len(host.runs()) == 2)
    assert host.end() == 0
    assert host.runs() == ["a b.conf c ", "d "] and host.runs("conf") == ["b.conf "]


@pytest.mark.system
def test_batches_during_a_run_share_the_next_one(host: Host) -> None:
    host.hook("slow", f"tr '\\0' ' ' >>{host.place}/runs; echo >>{host.place}/runs; {host.barrier()}")
    host.up()
    host.agent.add(b"a")
    assert wait(lambda: len(host.runs()) == 1)
    for path in (b"b", b"c", b"d"):
        host.agent.add(path)
    host.release()
    assert wait(lambda: len(host.runs()) == 2)
    assert host.process is not None
    host.process.terminate()
    assert wait(lambda: "stopping" in host.log())
    host.release()
    assert host.process.wait(PATIENCE_S) == 0 and not (host.place / "go").exists(), "it waits for the run"
    assert host.runs() == ["a ", "b c d "]
    host.up()
    host.release()
    host.agent.add(b"e")
    assert wait(lambda: host.runs()[2:] == ["e "]), "nothing is repeated after a restart"


@pytest.mark.system
def test_a_failing_hook_is_told_and_repeated_while_others_go_on(host: Host) -> None:
    fail_once = f"test -e {host.place}/failed || {{ touch {host.place}/failed; echo reason; exit 1; }}"
    host.hook("bad", f"echo x >>{host.place}/bad; {fail_once}; {host.barrier()}")
    host.hook("good", f"echo x >>{host.place}/runs")
    host.up()
    began = time.time()
    host.agent.add(b"a")
    assert wait(lambda: any(hook.state == "failing" for hook in host.agent.reports) and len(host.runs()) == 1)
    told = next(hook for hook in host.agent.reports if hook.state == "failing")
    assert (told.name, told.failures, told.reason) == ("bad", 1, "it has ended with status 1: reason")
    assert began + 4 <= told.retry_at <= time.time() + 5
    host.release()
    assert wait(lambda: host.states() == {"ready"}) and len(host.runs("bad")) == 2


@pytest.mark.system
def test_a_reload_changes_only_what_has_changed(host: Host) -> None:
    host.hook("one", f"echo one >>{host.place}/runs; {host.barrier()}; echo end >>{host.place}/runs")
    host.up()
    host.agent.add(b"a")
    assert wait(lambda: host.runs() == ["one"])
    before = host.config.read_text()
    host.hook("two", f"echo two >>{host.place}/two")
    assert host.process is not None
    host.process.send_signal(signal.SIGHUP)
    assert wait(lambda: len(host.agent.hooks) == 2 and host.states() <= {"ready", "running"})
    host.agent.add(b"b")
    assert wait(lambda: host.runs("two") == ["two"])
    host.release()
    assert wait(lambda: host.runs() == ["one", "end", "one"])
    host.release()
    assert wait(lambda: host.runs() == ["one", "end", "one", "end"])
    host.config.write_text(f"{before}[[hook]]\nrun = 3\n")
    host.process.send_signal(signal.SIGHUP)
    assert wait(lambda: "could not be reloaded" in host.log() or "not_reloaded" in host.log())
    assert len(host.agent.hooks) == 2, "the former ones go on"


@pytest.mark.system
def test_a_second_signal_ends_a_run_at_once(host: Host) -> None:
    """Who presses Ctrl-C twice does not want to wait for a long run."""
    host.hook("long", f"echo begun >>{host.place}/runs; sleep 50")
    host.up()
    host.agent.add(b"a")
    assert wait(lambda: host.runs() == ["begun"]), host.log()
    assert host.process is not None
    began = time.monotonic()
    host.process.send_signal(signal.SIGINT)
    assert wait(lambda: "stopping" in host.log())
    assert host.end(signal.SIGINT) == 0 and time.monotonic() - began < 15


@pytest.mark.system
def test_a_second_runner_is_refused(host: Host) -> None:
    host.hook("one", "true")
    host.up()
    command = [sys.executable, "-m", "l2sync.cli", "hooks", "--config", str(host.config)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=PATIENCE_S)
    assert done.returncode == 78 and "is in use by another process that runs hooks" in done.stderr
    assert "; end that one, or set another directory" in done.stderr


@pytest.mark.system
def test_nothing_is_lost_whatever_is_killed(host: Host) -> None:
    """Each run notes when it begins and ends, so that two at a time would be seen."""
    script = f"{{ echo begin; tr '\\0' '\\n'; sleep 0.0$(date +%N | cut -c1); echo end; }} >>{host.place}/runs"
    host.hook("one", script)
    host.up()
    rng, made = random.Random(1), 0
    for _ in range(25):
        for _ in range(rng.randrange(1, 4)):
            made += 1
            host.agent.add(b"%d" % made)
        time.sleep(rng.random() * 0.3)
        if rng.random() < 0.3:
            host.agent.stop()
            time.sleep(rng.random() * 0.1)
            host.agent.start()
        else:
            host.end(signal.SIGKILL)
            host.start()
    # Only the last process can run this batch, so it handles signals by then.
    made += 1
    host.agent.add(b"%d" % made)
    assert wait(lambda: {str(number) for number in range(1, made + 1)} <= set(host.runs())), host.log()
    assert wait(lambda: host.states() == {"ready"}) and host.end() == 0
    state = "end"
    for line in host.runs():
        if line in ("begin", "end"):
            assert line == "begin" or state == "begin", "a run has ended twice"
            state = line


@pytest.mark.system
def test_a_journal_that_was_lost_means_all_paths(host: Host) -> None:
    host.hook("one", f"echo $L2SYNC_EVENT $L2SYNC_ALL_PATHS >>{host.place}/runs")
    host.agent.last = 5000
    host.up()
    host.agent.stop()
    host.agent.last, host.agent.events = 3, []
    host.agent.start()
    assert wait(lambda: host.runs() == ["missed 1"])
    host.agent.add(b"a")
    assert wait(lambda: host.runs() == ["missed 1", "batch"])
