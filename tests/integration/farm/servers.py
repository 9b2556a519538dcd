"""Three hosts that serve one WordPress from a synced tree, each by nginx and php-fpm, with one MariaDB."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait

SITE = Path(__file__).parent / "site"
AS_WWW = ("setpriv", "--reuid=www-data", "--regid=www-data", "--clear-groups")
PASSWORD = "farm"
_INSTALL = f"""
define('WP_INSTALLING', true);
require 'wp-load.php';
require 'wp-admin/includes/upgrade.php';
wp_install('Farm', 'admin', 'admin@example.org', false, '', '{PASSWORD}');
update_option('active_plugins', ['shop/shop.php']);
"""


def run(agent: Agent, *command: str | Path, cwd: Path | None = None) -> str:
    """Run a command on the agent's host, by default in the tree. Returns its output. Raises AssertionError."""
    scratch = str(home(agent) / "tmp")
    environment = {"PATH": "/usr/sbin:/usr/bin", "LANG": "C.UTF-8", "HOME": scratch, "ANSIBLE_REMOTE_TEMP": scratch}
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    done = agent.host.run(command, cwd=cwd or agent.tree, env=environment, timeout=PATIENCE_S, **options)
    assert done.returncode == 0, f"{command} on web{agent.number}: {done.stdout[-3000:]}"
    return done.stdout


def home(agent: Agent) -> Path:
    """The directory of a host's servers, outside the tree."""
    return agent.place / "servers"


def logs(agent: Agent) -> Path:
    """The directory of a host's logs, in the tree."""
    return agent.tree / f"logs/web{agent.number}"


def configure(agent: Agent, name: str, target: Path | None = None) -> Path:
    """Write a file of `SITE` with this host's paths, by default into its `home`."""
    text = (SITE / name).read_text()
    for key, path in {
        "home": home(agent),
        "logs": logs(agent),
        "tree": agent.tree,
        "place": agent.place.parent,
    }.items():
        text = text.replace(f"@{key}@", str(path))
    target = target or home(agent) / name
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_text(text)
    return target


def prepare(cluster: Cluster) -> None:
    """Configure the agents, start the database, and unpack WordPress on the first host."""
    cluster.place.chmod(0o755)
    for agent in cluster.agents:
        agent.init("--privileged")  # or no host would take www-data as the owner of the root
        (home(agent) / "tmp").mkdir(parents=True)
        shutil.chown(home(agent) / "tmp", "www-data")
    first = cluster.agents[0]
    _start_database(first, cluster.place / "database")
    # Debian's links lead out of the tree, where a recursive change of owners would follow them.
    run(first, "rsync", "-rLpt", "--exclude=/.htaccess", "--exclude=/wp-content/*/*", "/usr/share/wordpress/", ".")
    configure(first, "wp-config.php", first.tree / "wp-config.php")
    configure(first, "offline.php", first.tree / "wp-content/mu-plugins/offline.php")
    for agent in cluster.agents:  # a new log would wait `close_wait_s` for its writer
        directory = first.tree / logs(agent).relative_to(agent.tree)
        directory.mkdir(parents=True)
        run(first, "touch", "access.log", "php.log", cwd=directory)


def serve(cluster: Cluster) -> None:
    """Install WordPress, sync the tree, and start the servers."""
    first = cluster.agents[0]
    run(first, "chown", "-R", "www-data:", "wp-content")
    run(first, *AS_WWW, "php", "-r", _INSTALL)
    cluster.start()
    cluster.flush()
    for agent in cluster.agents:
        php_fpm = max(Path("/usr/sbin").glob("php-fpm*"))
        agent.host.popen([php_fpm, "--fpm-config", configure(agent, "php-fpm.conf")])
        agent.host.popen(["nginx", "-e", home(agent) / "nginx.log", "-c", configure(agent, "nginx.conf")])
    for agent in cluster.agents:
        assert wait((home(agent) / "php.sock").exists) and wait((home(agent) / "nginx.pid").exists)


def _start_database(agent: Agent, place: Path) -> None:
    """All hosts reach it by its Unix socket."""
    place.mkdir()
    options = ["--no-defaults", f"--datadir={place}", f"--tmpdir={place}", "--user=root", "--innodb-log-file-size=8M"]
    options += ["--skip-networking", f"--socket={place}/sock", "--skip-grant-tables", f"--log-error={place}/log"]
    agent.host.popen(["mariadbd", *options], stderr=subprocess.DEVNULL)
    assert wait((place / "sock").exists), (place / "log").read_text()
    run(agent, "mariadb", "--no-defaults", f"--socket={place}/sock", "-e", "CREATE DATABASE wordpress")
