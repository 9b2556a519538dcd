"""`l2sync witness`: what it says when it can't run."""

from __future__ import annotations

import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.agent.host.instance_lock import only_agent

Run = Callable[..., tuple[int, str, str]]


def configured(tmp_path: Path, *lines: str) -> Path:
    file = tmp_path / "witness.toml"
    file.write_text("\n".join((f'state_dir = "{tmp_path}/state"', *lines)))
    return file


CLUSTER, LOCAL = 'cluster = "web"', 'listen = ["127.0.0.1:0"]'


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        ((), 'cluster: it is missing; name the cluster as its hosts do, such as cluster = "web"'),
        (('clutser = "web"',), 'clutser: this key is unknown; did you mean "cluster"?'),
        ((CLUSTER, 'listen = "0.0.0.0:1"'), "listen: expected array, got str; give a list"),
        ((CLUSTER,), "token_file: it is missing, and so is ca, so the witness would refuse all hosts"),
        ((CLUSTER, 'token_file = "/none"'), "/none: No such file or directory"),
        ((CLUSTER, LOCAL, 'certificate = "/none"', 'key = "/none"'), "/none: No such file or directory"),
    ],
)
def test_a_wrong_configuration_is_told_with_its_remedy(
    tmp_path: Path, l2sync: Run, lines: tuple[str, ...], told: str
) -> None:
    code, _, error = l2sync("witness", "--config", configured(tmp_path, *lines))
    assert code == 78 and told in error


def test_a_missing_configuration_is_told(tmp_path: Path, l2sync: Run) -> None:
    code, _, error = l2sync("witness", "--config", tmp_path / "none")
    assert code == 78 and "this file does not exist; write it, with cluster" in error


def test_a_second_witness_on_the_same_state_is_refused(tmp_path: Path, l2sync: Run) -> None:
    with only_agent(tmp_path / "state", "f"):
        code, _, error = l2sync("witness", "--config", configured(tmp_path, CLUSTER, LOCAL))
    assert code == 78 and "is in use by another witness" in error


def test_a_port_that_is_in_use_is_told(tmp_path: Path, l2sync: Run) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        code, _, error = l2sync("witness", "--config", configured(tmp_path, CLUSTER, f'listen = ["{address}"]'))
    assert code == 78 and f"{address} is in use" in error
