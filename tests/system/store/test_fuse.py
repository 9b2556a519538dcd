"""File systems that a user's program serves (FUSE): it need not answer, and may say what it likes: nobody asks it."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import struct
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store import NotCrossed, Paused
from l2sync.store.root import mounts
from l2sync.store.watch.fanotify_watcher import FileSystemWatcher
from l2sync.store.watch.inotify import InotifyWatcher
from tests.rig.file_systems import mounted
from tests.rig.replica import Replica

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not os.access("/dev/fuse", os.W_OK), reason="there is no /dev/fuse here"),
]
USER = 12345
M = TreePath(b"m")
_INIT = 26
_MNT_FORCE, _MNT_DETACH = 1, 2
_libc = ctypes.CDLL(None, use_errno=True)


class Server:
    """What a user's program serves, to everybody (allow_other): it refuses all that it is asked, and notes it."""

    def __init__(self, where: Path, user: int = USER) -> None:
        self.where = where
        self.asked: list[int] = []
        self._fd = os.open("/dev/fuse", os.O_RDWR | os.O_CLOEXEC)
        options = f"fd={self._fd},rootmode=40000,user_id={user},group_id={user},allow_other"
        if _libc.mount(b"l2s-test", os.fsencode(where), b"fuse", 6, options.encode()) != 0:
            raise OSError(ctypes.get_errno(), "no FUSE here")
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        while True:
            try:
                request = os.read(self._fd, 1 << 20)
            except OSError:
                return
            _, kind, number = struct.unpack_from("<IIQ", request)
            if kind == _INIT:
                (ahead,) = struct.unpack_from("<I", request, 48)
                answer = struct.pack("<IIIIHHIIHHI", 7, 31, ahead, 0, 12, 9, 4096, 1, 0, 0, 0) + bytes(28)
                reply = struct.pack("<IiQ", 16 + len(answer), 0, number) + answer
            else:
                self.asked.append(kind)
                reply = struct.pack("<IiQ", 16, -errno.EIO, number)
            with contextlib.suppress(FileNotFoundError):  # `close` has aborted the request
                os.write(self._fd, reply)

    def close(self) -> None:
        if self._fd >= 0:
            # Force aborts the connection, which a mount namespace that was made meanwhile would keep alive.
            if _libc.umount2(os.fsencode(self.where), _MNT_FORCE | _MNT_DETACH) != 0:
                raise OSError(ctypes.get_errno(), "cannot unmount", self.where)
            self._thread.join()
            os.close(self._fd)
            self._fd = -1


Serve = Callable[..., Server]
Pair = tuple[Replica, Replica]


@pytest.fixture
def serve() -> Iterator[Serve]:
    made: list[Server] = []

    def begin(where: Path, user: int = USER) -> Server:
        try:
            made.append(Server(where, user))
        except OSError as error:
            pytest.skip(str(error))
        return made[-1]

    yield begin
    for one in made:
        one.close()


@pytest.fixture(params=[False, True], ids=["apart", "crossing"])
def shared(replica: Callable[..., Replica], request: pytest.FixtureRequest) -> Pair:
    """A, and B, which crosses mounts or does not; both have m/f and g."""
    a, b = replica("a"), replica("b", cross_mounts=request.param)
    b.scan()
    (a.root / "m").mkdir()
    (a.root / "m/f").write_text("f")
    (a.root / "g").write_text("g")
    b.mirror(a)
    return a, b


def receive(a: Replica, b: Replica) -> set[bytes]:
    """Change all of it; what could not be applied."""
    for name in ("m/f", "g"):
        (a.root / name).write_text("changed")
    (a.root / "m").chmod(0o711)
    key, entries = b.prepare(a.scan())
    b.deliver(a, key, [entry for entry in entries if entry.path not in b.unstaged])
    return set(b.commit(key, entries).failed)


WORK: dict[str, Callable[[Replica, Replica], object]] = {
    "scan": lambda a, b: b.scan(),
    "m": lambda a, b: b.scan(b"m"),
    "m/f": lambda a, b: b.scan(b"m/f", b"m/new"),
    "receive": receive,
    "explain": lambda a, b: (b.store.explain(M), b.store.explain(TreePath(b"m/f"))),
    "health": lambda a, b: b.store.health(),
}


@pytest.mark.parametrize("what", WORK)
def test_what_a_user_serves_is_not_asked_nor_is_the_rest_held_up(shared: Pair, serve: Serve, what: str) -> None:
    a, b = shared
    server = serve(b.root / "m")
    WORK[what](a, b)
    assert server.asked == []
    assert {entry.path for entry in b.scan()} <= {b""}, "nothing of it is gone, or new"
    assert b"m/f" in receive(a, b) and (b.root / "g").read_text() == "changed"
    assert server.asked == []


@pytest.mark.parametrize("what", ["scan", "m", "m/f", "receive"])
def test_what_is_mounted_once_work_has_begun_is_not_asked_either(
    shared: Pair, serve: Serve, what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = shared
    real, servers = mounts.Mounts.enter, list[Server]()

    def entering(self: mounts.Mounts, *args: object) -> None:
        real(self, *args)
        if self._root == b.root and not servers:
            servers.append(serve(b.root / "m"))

    monkeypatch.setattr(mounts.Mounts, "enter", entering)
    WORK[what](a, b)
    assert servers and servers[0].asked == []


def test_a_user_s_program_is_never_taken_for_a_part_of_the_tree(replica: Callable[..., Replica], serve: Serve) -> None:
    """It could say that what it serves is root's, with the set-user-id bit."""
    one = replica("one", cross_mounts=True)
    (one.root / "m").mkdir()
    one.scan()
    server = serve(one.root / "m")
    assert one.scan() == [] and f"of user {USER}" in one.store.unreadable[M]
    with pytest.raises(NotCrossed):
        one.store.allow_mount(M)
    assert server.asked == []


def test_a_user_s_program_in_the_place_of_the_root_pauses_this_node_alone(shared: Pair, serve: Serve) -> None:
    _, b = shared
    server = serve(b.root)
    assert f"a program of user {USER} serves it" in (b.store.health() or "") and not b.store.held
    with pytest.raises(Paused):
        b.store.scan(None)
    with pytest.raises(OSError, match="serves it"):
        b.store.history.versions()
    assert server.asked == []
    server.close()
    assert b.store.health() is None


@pytest.fixture
def quiet(tmp_path: Path) -> Iterator[Path]:
    """A file system of its own: fanotify reports what other tests do on a shared one, too."""
    with mounted("tmpfs", tmp_path / "fs", tmp_path / "image", 16) as where:
        yield where


@pytest.mark.parametrize("kind", [InotifyWatcher, FileSystemWatcher])
def test_watching_does_not_ask_it(quiet: Path, serve: Serve, kind: type[InotifyWatcher]) -> None:
    (quiet / "m/d").mkdir(parents=True)
    server = serve(quiet / "m")
    watcher = kind(quiet, lambda path: False)
    watcher.watch()
    (quiet / "new").mkdir()
    assert b"new" in watcher.read().paths and server.asked == []
    watcher.close()


def test_one_in_the_place_of_the_private_directory_stops_nothing(shared: Pair, serve: Serve) -> None:
    a, b = shared
    os.rename(b.root / ".l2sync", b.root / "x")
    (b.root / ".l2sync").mkdir()
    server = serve(b.root / ".l2sync")
    (a.root / "g").write_text("goes on")
    assert not b.mirror(a).failed and (b.root / "g").read_text() == "goes on"
    assert {entry.path for entry in b.scan()} <= {b""}
    b.store.close()
    b.open()
    assert b.store.health() is None and server.asked == []
    server.close()
    assert b.store.health() is None and (b.root / ".l2sync/id").exists()
