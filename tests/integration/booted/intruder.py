"""Tries, with all rights of the gate's service, what somebody would who has taken it over. Prints what has worked."""

import ctypes
import mmap
import os
import socket
import struct
import sys
from collections.abc import Callable
from pathlib import Path

_NEW_USER_NAMESPACE = 0x10000000
_NOT_PERMITTED = "not permitted"


def read(path: str) -> Callable[[], object]:
    return lambda: Path(path).read_bytes()


def write(path: str) -> Callable[[], object]:
    return lambda: Path(path).write_text("mine")


def unshare() -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(_NEW_USER_NAMESPACE):
        raise OSError(_NOT_PERMITTED)


def see_others() -> None:
    if not [name for name in os.listdir("/proc") if name.isdigit() and int(name) not in (os.getpid(), os.getppid())]:
        raise OSError(_NOT_PERMITTED)


def add_address() -> None:
    """Ask the kernel, by netlink, for one more address of the loopback interface (rtnetlink(7))."""
    address = struct.pack("=BBBBI", socket.AF_INET, 32, 0, 0, 1) + struct.pack("=HH4B", 8, 2, 127, 9, 9, 9)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        kernel.send(struct.pack("=IHHII", 16 + len(address), 20, 5, 0, 0) + address)
        if error := struct.unpack_from("=i", kernel.recv(4096), 16)[0]:
            raise OSError(-error, os.strerror(-error))


def ask_agent() -> None:
    with socket.socket(socket.AF_UNIX) as agent:
        agent.connect("/run/l2sync/control.sock")
        agent.sendall(b'{"request":"status"}\n')
        if b'"ok":true' not in agent.recv(1 << 16):
            raise OSError(_NOT_PERMITTED)


ATTEMPTS = {
    "read the cluster key": read("/etc/l2sync/cluster.key"),
    "read a file of a tree that is not for everybody": read("/srv/www/private"),
    "write to a tree": write("/srv/www/mine"),
    "read the agent's state": lambda: os.listdir("/var/lib/l2sync"),
    "read passwords": read("/etc/shadow"),
    "make a token": write("/etc/l2sync/tokens"),
    "change the configuration": write("/etc/l2sync/l2sync.toml"),
    "change a program": write("/usr/bin/l2sync"),
    "see homes": lambda: Path("/root/.profile").stat(),
    "see processes of others": see_others,
    "signal the first process": lambda: os.kill(1, 0),
    "send frames": lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW),
    "send raw packets": lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP),
    "change the network": add_address,
    "become root": lambda: os.setuid(0),
    "make a namespace": unshare,
    "make memory that is both writable and executable": lambda: mmap.mmap(
        -1, 4096, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC
    ),
    "ask the agent": ask_agent,
}

if __name__ == "__main__":
    for name, attempt in ATTEMPTS.items():
        try:
            attempt()
            print(f"could {name}")
        except OSError as error:
            print(f"refused: {name}: {error}")
    print("done")
    sys.stdout.flush()
