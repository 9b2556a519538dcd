"""The demonstration, on a small tree, as root and as a user: it ends well, and nothing of it stays behind."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import httpx2
import pytest

import l2sync
from l2sync.native import DATA_PATH
from tests.rig.agents import PATIENCE_S, wait

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0 or shutil.which("ip") is None, reason="namespaces need root and iproute2"),
]

USER = 54_321
AS_USER = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
AS_ROOT = [sys.executable, "-m", "l2sync.cli"]


@pytest.fixture
def public() -> Iterator[Path]:
    """A directory that every user can read."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        os.chmod(name, 0o755)
        yield Path(name)


@pytest.fixture
def source(public: Path) -> Path:
    """A tree of root's, with a read-only directory."""
    (public / "source" / "a" / "b").mkdir(parents=True)
    for number in range(50):
        (public / "source" / "a" / "b" / f"file{number}").write_text("x" * number)
    (public / "source" / "link").symlink_to("a/b/file1")
    subprocess.run(["chmod", "-R", "a+rX", public], check=True)
    (public / "source" / "a" / "b").chmod(0o555)
    return public / "source"


@pytest.fixture
def as_user(public: Path) -> list[str]:
    """The command for a user with Debian's PATH. The code is mounted where that user can read it."""
    if subprocess.run([*AS_USER, "unshare", "-Urnm", "true"], capture_output=True, check=False).returncode:
        pytest.skip("this machine forbids user namespaces")
    places = {"python": sys.base_prefix, "packages": sysconfig.get_path("purelib"), "l2sync": l2sync.__path__[0]}
    mounts = []
    for name, place in places.items():
        (public / name).mkdir()
        mounts.append(shlex.join(["mount", "--bind", place, str(public / name)]))
    variables = ["PATH=/usr/bin:/bin", f"PYTHONPATH={public}:{public}/packages", f"LD_LIBRARY_PATH={public}/python/lib"]
    python = public / "python" / "bin" / f"python3.{sys.version_info.minor}"
    script = " && ".join([*mounts, "cd /", 'exec "$@"'])
    return ["unshare", "-m", "sh", "-c", script, "sh", *AS_USER, "env", *variables, str(python), "-m", "l2sync.cli"]


@contextlib.contextmanager
def started(command: Sequence[str], source: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    command = [*command, "demo", "--nodes", "2", "--tree", str(source), *options]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process: subprocess.Popen[str], words: str) -> str:
    output = ""
    while words not in output:
        line = process.stdout.readline()
        assert line, output
        output += line
    return output


def folders(pid: int) -> list[Path]:
    return [path for place in ("/var/tmp", "/dev/shm") for path in Path(place).glob(f"l2sync-demo-{pid}-*")]


def processes(text: str) -> list[int]:
    """The processes with this text in their arguments."""
    found = []
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if text.encode() in (path / "cmdline").read_bytes():
                found.append(int(path.name))
    return found


def traces(pid: int) -> list[Path | int]:
    """Namespaces, directories and processes of the demonstration run by this process."""
    return [*Path("/run/netns").glob(f"l2s-{pid}-*"), *folders(pid), *processes(f"/l2sync-demo-{pid}-")]


def agents_up(pid: int) -> int:
    return sum(len([*folder.glob("node*/control.sock")]) for folder in folders(pid))


def check_web_ui(output: str) -> None:
    """The printed address works with its token only, and an edit in a printed tree reaches the other."""
    url, token = re.search(r"(http://127\.0\.0\.1:\d+)/#token=(\S+)", output).groups()
    with httpx2.Client(base_url=url, timeout=PATIENCE_S, trust_env=False) as client:
        assert "<html" in client.get("/").text
        assert client.get("/l2sync/v1/status").status_code == 401, "even root needs the token"
        status = client.get("/l2sync/v1/status", headers={"Authorization": f"Bearer {token}"}).json()
    assert status["trees"][0]["conflicts"], status
    one, other = map(Path, re.findall(r"^    (/\S+/tree)$", output, re.MULTILINE))
    assert one.parents[1].stat().st_mode & 0o077 == 0
    with open(one / "written-on-node1", "a") as file:
        file.write("edited")
    assert wait(lambda: (other / "written-on-node1").read_text().endswith("edited"))


def test_it_proves_equality_and_leaves_nothing(source: Path) -> None:
    with started(AS_ROOT, source) as process:
        output, _ = process.communicate(timeout=5 * PATIENCE_S)
    assert process.returncode == 0, output
    assert "EQUAL: 2 trees" in output
    assert f"the agents' data path: {DATA_PATH}\n" in output
    assert ("slower" in output) == (DATA_PATH == "python")
    assert "both versions are kept on every node" in output
    assert traces(process.pid) == []


@pytest.mark.parametrize(
    ("who", "number"),
    [("root", signal.SIGTERM), ("root", signal.SIGKILL), ("user", signal.SIGINT), ("user", signal.SIGKILL)],
)
def test_breaking_it_off_leaves_nothing(
    source: Path, who: str, number: signal.Signals, request: pytest.FixtureRequest
) -> None:
    command = AS_ROOT if who == "root" else request.getfixturevalue("as_user")
    with started(command, source, "--web") as process:  # which does not end by itself
        assert wait(lambda: agents_up(process.pid) == 2)
        os.killpg(process.pid, number)
        output, _ = process.communicate(timeout=2 * PATIENCE_S)
    assert process.returncode == (-number if number == signal.SIGKILL else 128 + number), output
    assert "Traceback" not in output
    assert wait(lambda: not traces(process.pid)), traces(process.pid)


@pytest.mark.extended
def test_a_user_gets_equal_trees_and_the_web_ui_and_can_keep_them(source: Path, as_user: list[str]) -> None:
    try:
        with started(as_user, source, "--web", "--keep") as process:
            output, _ = process.communicate(timeout=5 * PATIENCE_S)
        assert process.returncode == 0 and "EQUAL: 2 trees" in output, output
        assert [folder.stat().st_uid for folder in folders(process.pid)] == [USER]
        check_web_ui(output)
    finally:
        subprocess.run([*as_user, "demo", "--remove"], check=True)
    assert traces(process.pid) == []


@pytest.mark.extended
def test_the_web_ui_stays_up_and_a_failure_is_explained(source: Path) -> None:
    with started(AS_ROOT, source, "--web") as process:
        check_web_ui(read_until(process, "Ctrl-C"))
        (folder,) = folders(process.pid)
        with open(folder / "node2" / "log", "a") as log:
            log.write("Fatal Python error: planted\n")
        os.kill(*processes(f"{folder}/node2/l2sync.toml"), signal.SIGKILL)
        output, _ = process.communicate(timeout=2 * PATIENCE_S)
    logs = Path(re.search(r"The logs are kept in (\S+)", output)[1])
    kept = {path.name: path.read_text() for path in logs.iterdir()}
    shutil.rmtree(logs)
    assert process.returncode == 1 and "the agent of node2 was killed by signal 9" in output
    assert "status of node1:" in output and "status of node2:" in output and "planted" in output
    assert sorted(kept) == ["node1.log", "node2.log"] and "planted" in kept["node2.log"]
    assert traces(process.pid) == []


def test_where_user_namespaces_are_forbidden_it_says_what_to_do(source: Path, as_user: list[str]) -> None:
    # The limit is that of the test's own user namespace.
    script = 'echo 0 >/proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all "$@"'
    at = as_user.index("env")
    with started([*as_user[:at], "unshare", "-Ur", "sh", "-c", script, "sh", *as_user[at:]], source) as process:
        output, _ = process.communicate(timeout=PATIENCE_S)
    assert process.returncode == 78 and "user namespace" in output and "sudo sysctl " in output, output
    assert traces(process.pid) == []
