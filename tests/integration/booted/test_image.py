"""Both images on three routed hosts. runc stands in for the engines, with the settings of docs/containers/."""

from __future__ import annotations

import itertools
import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml

from l2sync.cli.demo.lab import Host, command_output
from tests.rig.agents import PATIENCE_S, wait
from tests.rig.debian_roots import cached_root, configure_sources, lend_python
from tests.rig.routed_lab import RoutedLab
from tests.system.store.test_mounted_files import container

from .debian import SUITE
from .name_server import NAME_SERVER, name_server
from .pages import ROOT, lines

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
COMPOSE = yaml.safe_load((ROOT / "docs/containers/compose.yaml").read_text())["services"]["l2sync"]
CONFIG_MAP, SERVICE, DAEMON_SET = yaml.safe_load_all((ROOT / "docs/containers/daemonset.yaml").read_text())
_numbers = itertools.count()


def build_from_package(place: Path) -> None:
    _, image = command_output([f"{ROOT}/tools/package", "--image", str(place)]).splitlines()
    command_output(["tar", "-xf", image, "-C", str(place)])


def build_from_dockerfile(place: Path) -> None:
    """Build with buildah. The base image is bootstrapped, so that no registry is needed."""

    def buildah(*arguments: str) -> str:
        storage = [f"--root={place}/storage", f"--runroot={place}/run", "--storage-driver=vfs"]
        return command_output(["buildah", *storage, *arguments]).strip()

    base = buildah("from", "scratch")
    buildah("add", base, str(cached_root(SUITE, ["apt"])), "/")
    for prefix, target in lend_python(root := Path(buildah("mount", base))).items():
        shutil.copytree(prefix, root / target[1:], symlinks=True)
        if not os.path.lexists(own := root / sys.base_prefix[1:]):  # the run path of the modules that are built for it
            own.parent.mkdir(parents=True, exist_ok=True)
            own.symlink_to(target)
        buildah("config", f"--env=PATH={target}/bin:/usr/sbin:/usr/bin", base)  # venv doesn't follow links to a prefix
    volumes = [f"--volume={path}:{to}:ro" for path, to in configure_sources(root).items()]
    buildah("commit", "--rm", base, "localhost/base")
    options = ["--pull-never", "--isolation=chroot", "--build-arg=BASE=localhost/base", *volumes]
    buildah("build", *options, f"--tag={COMPOSE['image']}", str(ROOT))
    buildah("push", COMPOSE["image"], f"oci:{place}:{COMPOSE['image']}")


@pytest.fixture(scope="module", params=[build_from_package, build_from_dockerfile])
def bundle(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The image as a runtime bundle. umoci verifies its digests."""
    place = tmp_path_factory.mktemp("image")
    request.param(place)
    command_output(["umoci", "unpack", "--image", f"{place}:{COMPOSE['image']}", f"{place}/bundle"])
    yield place / "bundle"
    shutil.rmtree(place)


class Engine:
    """Runs containers in one host's network. ``volumes``: each path, and whether it is read-only."""

    def __init__(
        self,
        bundle: Path,
        host: Host,
        place: Path,
        capabilities: Sequence[str],
        volumes: dict[str, bool],
        host_pid: bool,
    ) -> None:
        self.place, self._host = place, host
        self._runc = ["runc", "--root", f"{place}/runc"]
        self._spec = spec = json.loads((bundle / "config.json").read_text())
        spec.update(hostname=place.name, root={"path": f"{bundle}/rootfs", "readonly": True})
        names = [f"CAP_{name}" for name in capabilities]
        spec["process"].update(
            terminal=False, capabilities=dict.fromkeys(("bounding", "effective", "permitted"), names)
        )
        (network,) = [one for one in spec["linux"]["namespaces"] if one["type"] == "network"]
        network["path"] = f"/run/netns/{host.namespace}"
        if host_pid:
            spec["linux"]["namespaces"] = [one for one in spec["linux"]["namespaces"] if one["type"] != "pid"]
        for path in volumes:
            (place / path[1:]).mkdir(parents=True)
        (place / "etc/resolv.conf").write_text(f"nameserver {NAME_SERVER}\nsearch svc.example.org\n")
        for path, is_read_only in {**volumes, "/etc/resolv.conf": True}.items():
            options = ["rbind", "ro" if is_read_only else "rw"]
            spec["mounts"].append({"destination": path, "source": f"{place}{path}", "type": "bind", "options": options})

    def _command(self, arguments: Sequence[str]) -> list[str]:
        entry_point, *default = self._spec["process"]["args"]
        process = {**self._spec["process"], "args": [entry_point, *(arguments or default)]}
        (bundle := self.place / f"{self._host.namespace}-{next(_numbers)}").mkdir()
        (bundle / "config.json").write_text(json.dumps({**self._spec, "process": process}))
        return [*self._runc, "run", "--bundle", str(bundle), bundle.name]

    def run(self, arguments: str, text: str = "") -> str:
        """Run the entry point with these arguments and this input; returns its output."""
        return command_output(self._command(shlex.split(arguments)), text)

    def start(self) -> subprocess.Popen[Any]:
        """Run the image's own command. The lab ends it at the latest."""
        command = self._command(())
        self._agent = command[-1]
        self._host.lab.processes.append(process := subprocess.Popen(command, stdin=subprocess.DEVNULL))
        return process

    def status(self) -> str:
        command = [*self._runc, "exec", self._agent, "l2sync", "status"]
        return subprocess.run(command, input="", capture_output=True, text=True, check=False).stdout


Make = Callable[[Sequence[str], dict[str, bool], bool], list[Engine]]


@pytest.fixture
def make_engines(bundle: Path, tmp_path: Path) -> Iterator[Make]:
    with RoutedLab(3) as lab, name_server(lab.bridge) as records:
        records[f"{SERVICE['metadata']['name']}.svc.example.org"] = [str(host.address) for host in lab.hosts]
        yield lambda *settings: [Engine(bundle, host, tmp_path / f"web{host.number}", *settings) for host in lab.hosts]


def start_sync_and_stop(engines: Sequence[Engine]) -> None:
    agents = [engine.start() for engine in engines]
    assert wait(lambda: "IN SYNC on 3" in engines[-1].status()), engines[-1].status()
    files, content = [engine.place / "srv/www/data" for engine in engines], os.urandom(1 << 20)
    files[-1].write_bytes(content)
    os.chown(files[-1], 33, 33)
    assert wait(lambda: all(file.read_bytes() == content and file.stat().st_uid == 33 for file in files))
    with container(files[0], engines[0].place / "point") as inside:
        files[-1].write_bytes(b"new")
        assert wait(lambda: files[0].read_bytes() == b"new")
        assert wait(lambda: "restart its container" in " ".join(engines[0].status().split()))
        inside.write_bytes(b"of another container")
    aside = engines[0].place / "srv/www/.l2sync/aside"
    assert {file.read_bytes() for file in aside.glob("*/data")} == {b"of another container"}
    for agent in agents:
        agent.terminate()
        assert agent.wait(PATIENCE_S) == 0


def test_the_lines_and_settings_for_compose(make_engines: Make) -> None:
    paths = [*COMPOSE["tmpfs"], *(volume.split(":")[1] for volume in COMPOSE["volumes"])]
    first, *others = engines = make_engines(
        COMPOSE["cap_add"], dict.fromkeys(paths, False), COMPOSE.get("pid") == "host"
    )
    commands = [part for line in lines("docs/containers.md", "Compose")[:2] for part in line.split("#")[0].split("|")]
    init, invite, join = (command.partition(" l2sync ")[2] for command in commands)
    first.run(init)
    assert "data path: compiled" in first.run("check")
    for engine in others:
        engine.run(join, first.run(invite))
    start_sync_and_stop(engines)
    start_sync_and_stop(engines)  # new containers take over the state


def test_the_settings_of_the_daemon_set(make_engines: Make) -> None:
    pod = DAEMON_SET["spec"]["template"]["spec"]
    (agent,) = pod["containers"]
    volumes = {mount["mountPath"]: mount.get("readOnly", False) for mount in agent["volumeMounts"]}
    engines = make_engines(agent["securityContext"]["capabilities"]["add"], volumes, pod.get("hostPID", False))
    engines[0].run("keygen /tmp/cluster.key")
    files = {**CONFIG_MAP["data"], "cluster.key": (engines[0].place / "tmp/cluster.key").read_text()}
    for engine in engines:  # as the kubelet lays out a projected volume
        (data := engine.place / "etc/l2sync/..data").mkdir()
        for name, text in files.items():
            (data / name).write_text(text)
            (data / name).chmod(pod["volumes"][0]["projected"]["defaultMode"])
            (data.parent / name).symlink_to(f"..data/{name}")
    start_sync_and_stop(engines)


@pytest.mark.parametrize("bundle", [build_from_package], indirect=True, scope="module")
def test_the_image_has_no_settings_of_the_build_host(bundle: Path) -> None:
    etc = bundle / "rootfs/etc"
    assert not (etc / "machine-id").exists() and not (etc / "hostname").exists()
    with_urls = command_output(["grep", "-rIh", "^[^#/].*://", f"{etc}/apt"]).splitlines()
    assert all("http://deb.debian.org/" in line for line in with_urls)
