"""A web farm of Debian's programs, with the settings of `l2sync init`.

During each test, visitors read pages and upload pictures on all hosts. After each, the trees are equal, nothing waits
for a person, no upload is missing, and no request has failed because of the sync.
"""

from __future__ import annotations

import contextlib
import gzip
import itertools
import json
import os
import pwd
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from . import releases
from .servers import SITE, configure, home, logs, prepare, run, serve
from .visitors import Administrator, Answer, picture, request

pytestmark = [pytest.mark.root, pytest.mark.slow]
GIT = ("git", "-c", "user.name=A", "-c", "user.email=a@example.org", "-c", "safe.directory=*")
THEME = "wp-content/themes/farm"
PAGES = ("/", "/assets/app.js", "/current/app.js")


class Farm:
    """The running farm, and what its users have seen."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.agents, self.place = cluster, cluster.agents, cluster.place
        self.administrator = Administrator(self.agents[0])
        self.uploads: dict[str, bytes] = {}
        """The content of each upload, by the path that WordPress has given it."""
        self.visits: list[tuple[int, str, Answer]] = []
        self._numbers = itertools.count()
        self._misses: list[str] = []
        """For each page that was not found: which release the host had, to tell an early link from a late one."""

    @contextlib.contextmanager
    def visited(self, *excused: Agent) -> Iterator[None]:
        """Send requests meanwhile, and check the farm afterwards.

        ``excused``: hosts on which requests may fail, because a tool rewrites running code in place.
        """
        stop = threading.Event()
        self.visits.clear()
        self._misses.clear()

        def repeat(step: Callable[[Agent], None], agent: Agent, pause_s: float) -> None:
            step(agent)
            while not stop.wait(pause_s):
                step(agent)

        with ThreadPoolExecutor(2 * len(self.agents)) as pool:
            steps = ((self._read, 0.05), (self._upload, 1.0))
            users = [pool.submit(repeat, step, agent, pause_s) for agent in self.agents for step, pause_s in steps]
            try:
                yield
            finally:
                stop.set()
        for user in users:
            user.result()
        self._check()
        judged = {agent.number for agent in self.agents if agent not in excused}
        failed = [
            (host, path, answer.status) for host, path, answer in self.visits if host in judged and _failed(answer)
        ]
        errors = [path.read_text()[-2000:] for agent in self.agents for path in home(agent).glob("tmp/errors.log")]
        assert not failed, "\n".join(self._misses[:20] or errors)

    def _read(self, agent: Agent) -> None:
        for page in PAGES:
            path = f"{page}?visit={next(self._numbers)}"
            self.visits.append((agent.number, path, answer := request(agent, path)))
            if answer.status == 404:
                link, present = os.readlink(agent.tree / "current"), os.listdir(agent.tree / "releases")
                self._misses.append(f"host {agent.number}, {path}: current -> {link}; releases {present}")

    def _upload(self, agent: Agent) -> None:
        name, content = f"photo{next(self._numbers)}.png", picture(200)
        answer = self.administrator.upload(agent, name, content)
        self.visits.append((agent.number, name, answer))
        if answer.status == 201:
            self.uploads[path_of(answer)] = content

    def shows(self, page: str, text: str) -> None:
        """Wait until each host has given a visitor this text."""
        first = len(self.visits)

        def hosts() -> set[int]:
            seen = ((host, answer) for host, path, answer in self.visits[first:] if path.startswith(f"{page}?"))
            return {host for host, answer in seen if text.encode() in answer.body}

        assert wait(lambda: len(hosts()) == len(self.agents)), f"only the hosts {hosts()} show {text}"

    def _check(self) -> None:
        self.cluster.settle()  # without `flush`, which also finds what the agents have missed
        self.cluster.judge()
        for agent in self.agents:
            checked = agent.ask("status", "--check")
            assert checked.returncode == 0, checked.stdout
        for agent in self.agents:
            assert [path for path, content in self.uploads.items() if request(agent, path).body != content] == []


def _failed(answer: Answer) -> bool:
    return not (
        answer.status == 201 or (answer.status == 200 and answer.body.endswith(b"end")) or answer.is_maintenance
    )


def path_of(upload: Answer) -> str:
    return json.loads(upload.body)["source_url"].removeprefix("http://127.0.0.1")


def commit_theme(agent: Agent, release: int) -> None:
    origin = agent.place.parent / "theme"
    releases.write(origin, releases.theme(release))
    for words in (["init", "-b", "main"], ["add", "-A"], ["commit", "-m", "Release"], ["tag", f"v{release}"]):
        run(agent, *GIT, *words, cwd=origin)


def rsync_assets(agent: Agent, release: int, *words: str) -> None:
    releases.write(agent.place / "build", releases.assets(release))
    run(agent, "rsync", "-a", "--mkpath", f"{agent.place}/build/", *words)


@pytest.fixture(scope="module")
def farm() -> Iterator[Farm]:
    with Cluster(3, Path(tempfile.mkdtemp(prefix="l2s-farm-", dir="/dev/shm"))) as cluster:
        prepare(cluster)
        first = cluster.agents[0]
        releases.write(first.tree / "wp-content/plugins/shop", releases.plugin(1))
        commit_theme(first, 1)
        run(first, *GIT, "clone", "--no-local", cluster.place / "theme", THEME)  # no hard links out of the tree
        rsync_assets(first, 1, "assets")
        rsync_assets(first, 1, "releases/1")
        run(first, "ln", "-s", "releases/1", "current")
        serve(cluster)
        yield Farm(cluster)


def test_a_plugin_is_updated_by_wordpress(farm: Farm) -> None:
    releases.pack(farm.place / "shop.zip", "shop", releases.plugin(2))
    # WordPress 6.1 empties the plugin's directory, and copies file by file. Each host may show any of these steps.
    with farm.visited(*farm.agents):
        farm.shows("/", "plugin 1;")
        farm.administrator.update_plugin(farm.agents[1])
        farm.shows("/", "plugin 2;")
    with farm.visited():
        farm.shows("/", "plugin 2;")


def test_logrotate_on_all_hosts_loses_no_line(farm: Farm) -> None:
    with farm.visited():
        for _ in range(3):
            seen = len(farm.visits)
            assert wait(lambda seen=seen: len(farm.visits) > seen + 30)
            for agent in farm.agents:
                run(agent, "logrotate", "-f", "-s", home(agent) / "rotated", configure(agent, "logrotate.conf"))
    for agent in farm.agents:
        files = sorted(logs(agent).iterdir())
        rotated = (
            "access.log access.log.1 access.log.2.gz access.log.3.gz php.log php.log.1.gz php.log.2.gz php.log.3.gz"
        )
        assert [file.name for file in files] == rotated.split()
        text = b"".join((gzip.decompress if file.suffix == ".gz" else bytes)(file.read_bytes()) for file in files[:4])
        paths = [path for host, path, _ in farm.visits if host == agent.number and path.startswith("/")]
        assert [path for path in paths if text.count(f"GET {path} ".encode()) != 1] == []


def test_git_pulls_on_one_host_and_goes_back_on_another(farm: Farm) -> None:
    commit_theme(farm.agents[0], 2)
    for agent, words, release in ((farm.agents[1], ["pull", "--ff-only"], 2), (farm.agents[2], ["checkout", "v1"], 1)):
        with farm.visited(agent):
            farm.shows("/", f"theme {3 - release};")
            run(agent, *GIT, "-C", THEME, *words)
            farm.shows("/", f"theme {release};")
    assert run(farm.agents[0], *GIT, "-C", THEME, "status", "--porcelain") == ""
    run(farm.agents[0], *GIT, "-C", THEME, "fsck", "--strict")


def test_rsync_deploys_in_place_and_by_a_link(farm: Farm) -> None:
    with farm.visited():
        for release, agent in enumerate(farm.agents[:2], 2):
            rsync_assets(agent, release, "--delete", "assets")
            rsync_assets(agent, release, f"--link-dest=../{release - 1}", f"releases/{release}")
            run(agent, "ln", "-sfn", f"releases/{release}", "current")
            run(agent, "rm", "-r", f"releases/{release - 1}")
            farm.shows("/assets/app.js", f"assets {release};")
            farm.shows("/current/app.js", f"assets {release};")
    assert os.listdir(farm.agents[2].tree / "releases") == ["3"]


def test_uploads_of_one_name_on_all_hosts_are_all_kept(farm: Farm) -> None:
    contents = [picture(700) for _ in farm.agents]
    with farm.visited(), ThreadPoolExecutor(len(farm.agents)) as pool:
        answers = list(pool.map(farm.administrator.upload, farm.agents, itertools.repeat("logo.png"), contents))
    for agent in farm.agents:
        copies = [Path(copy["root"], copy["path"]) for copy in json.loads(agent.ask("conflicts", "--json").stdout)]
        found = {request(agent, path_of(answer)).body for answer in answers} | {copy.read_bytes() for copy in copies}
        assert [content in found for content in contents] == [True] * len(contents)


def play(farm: Farm, hosts: list[Agent], **variables: str) -> None:
    """Run the playbook on these hosts at once, and wait until all hosts serve its release."""
    inventory = farm.place / "inventory"
    inventory.write_text("".join(f"web{agent.number} root={agent.tree}\n" for agent in hosts))
    words = ["-i", inventory, "-c", "local", "-e", json.dumps(variables), "-e", "ansible_python_interpreter=python3"]
    run(hosts[0], "ansible-playbook", *words, SITE / "playbook.yml")
    farm.shows("/", f"settings {variables['release']};")


def test_ansible_sets_owners_and_modes_on_one_host_and_on_all(farm: Farm) -> None:
    with farm.visited():
        play(farm, farm.agents[:1], release="1", below="wp-content", mode="u=rwX,g=rwX,o=rX")
        play(farm, farm.agents, release="2", below="wp-content", mode="u=rwX,g=rX,o=")
    status = (farm.agents[2].tree / THEME / "index.php").stat()
    assert (status.st_uid, status.st_mode & 0o777) == (pwd.getpwnam("www-data").pw_uid, 0o640)
