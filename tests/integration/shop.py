"""A workload: a small HTTP server that counts its visitors in a file of its tree.

It shows its fencing token to a register again and again, and ends if the register knows a larger one.
"""

from __future__ import annotations

import fcntl
import os
import sys
import threading
import time
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import pairwise
from pathlib import Path

PORT = 8000


class Register:
    """A file outside of all trees. It refuses tokens that are smaller than the largest that it has seen."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._read = self._largest = 0
        """How far the file was read, and the largest token up to there."""

    def show(self, token: int) -> bool:
        """Show a token. Returns whether it is accepted."""
        with open(self._path, "ab+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(self._read)
            self._largest = max([self._largest, *(int(line.split()[0]) for line in file)])
            self._read = file.tell()
            accepted = token >= self._largest
            file.write(f"{token} {time.monotonic_ns()} {accepted}\n".encode())
        return accepted

    def judge(self) -> list[int]:
        """Check that no two instances ran at once, and that none was refused. Returns all tokens in order."""
        seen: dict[int, list[int]] = defaultdict(list)
        for line in self._path.read_text().splitlines():
            token, at, accepted = line.split()
            assert accepted == "True", f"{token} came after a larger token"
            seen[int(token)].append(int(at))
        order = sorted(seen)
        for earlier, later in pairwise(order):
            assert max(seen[earlier]) < min(seen[later]), f"{earlier} and {later} ran at once"
        return order


class Visit(BaseHTTPRequestHandler):
    """Each visitor gets his number."""

    def do_GET(self) -> None:
        counter = Path("visitors")
        number = int(counter.read_text()) + 1 if counter.exists() else 1
        Path("visitors.new").write_text(str(number))
        os.replace("visitors.new", counter)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{number} {os.environ['L2SYNC_TOKEN']}".encode())

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        print(format % args, flush=True)


def main() -> None:
    register, token = Register(Path(sys.argv[1])), int(os.environ["L2SYNC_TOKEN"])
    register.show(token)  # so that it knows every shop that has had a visitor
    server = HTTPServer(("", PORT), Visit)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print("open", flush=True)
    while register.show(token):
        time.sleep(0.01)


if __name__ == "__main__":
    main()
