"""The rights of a process, and its Landlock domain."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import get_args

import pytest

from l2sync.agent.control.request_rights import NEEDED, rights_refusal
from l2sync.agent.host.local_socket import may_use
from l2sync.process.rights import Rights, holder_rights, peer_rights
from l2sync.schema.quorum import GetSettingQuery, SetSettingQuery
from l2sync.schema.requests import FlushQuery, Query, StatusQuery

CONNECT = """
import socket, sys
from l2sync.process.rights import Rights, restrict
if sys.argv[2] != "ADMIN":
    restrict(Rights[sys.argv[2]])
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
client.sendall(str(__import__("os").fstat(client.fileno()).st_ino).encode())
client.recv(1)
"""
IN_DOMAIN = """
import os, sys
from l2sync.process.descendants import forbid_new_privileges
from l2sync.process.landlock import enter_domain
forbid_new_privileges()
enter_domain([sys.argv[1]])
for path in sys.argv[1:]:
    try:
        open(path).close()
        print("readable")
    except PermissionError:
        print("denied")
"""


@pytest.mark.parametrize("rights", Rights)
def test_the_rights_of_a_client_are_found_by_its_socket(tmp_path: Path, rights: Rights) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "s"))
        listener.listen()
        listener.settimeout(60)
        with subprocess.Popen([sys.executable, "-c", CONNECT, tmp_path / "s", rights.name]):
            connection, _ = listener.accept()
            with connection:
                assert holder_rights(int(connection.recv(100))) is rights
                assert peer_rights(connection) is rights
                assert may_use(connection, os.getegid()) == (rights is Rights.ADMIN)


def test_a_hidden_file_is_unreadable_under_all_its_names(tmp_path: Path) -> None:
    token, other = tmp_path / "token", tmp_path / "other"
    token.write_text("secret")
    other.write_text("public")
    (tmp_path / "hard").hardlink_to(token)
    (tmp_path / "soft").symlink_to(token)
    paths = [tmp_path / "soft", token, tmp_path / "hard", f"/proc/{os.getpid()}/mem", other]
    done = subprocess.run([sys.executable, "-c", IN_DOMAIN, *paths], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["denied"] * 4 + ["readable"]


def test_each_level_allows_more_requests() -> None:
    queries = StatusQuery(), FlushQuery(), GetSettingQuery("a"), SetSettingQuery("a", b"")
    allowed = [sum(rights_refusal(query, rights) is None for query in queries) for rights in Rights]
    assert allowed == [2, 3, 3, 4]
    assert NEEDED.keys() <= {kind.__struct_config__.tag for kind in get_args(Query)}
