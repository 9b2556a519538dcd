"""The web UI below a path prefix, behind a real nginx with the lines of the manual."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from l2sync.cli.demo.lab import Host
from l2sync.gate.http.tokens import new_token, write_tokens
from l2sync.schema.requests import PauseQuery, success
from tests.rig.agents import wait

from .browsing import Gate
from .scripted import ScriptedAgent
from .test_situations import SITUATIONS, now

pytestmark = [pytest.mark.slow, pytest.mark.root]

PROXY = "http://127.0.0.1:8081"
WELL, ALONE = "In sync on 3 of 3 hosts", "Alone: no other host is online"
ASKS = "This gate asks for a token"
TOKEN, STORED_TOKEN = new_token("operate", "2026-12-23")
PREFIXES = ("/l2sync/", "/page/", "/l2sync/v1/x/", "/tools/web1/")
NGINX = """\
user nobody nogroup;
pid nginx.pid;
events {}
http {
    access_log off;
    proxy_max_temp_file_size 0;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {
        listen 127.0.0.1:8081;
        location / { return 404; }
        # As proxies that strip a prefix and add no slash
        location /bare {
            rewrite ^/bare/?(.*)$ /$1 break;
            proxy_pass http://127.0.0.1:10000;
            proxy_set_header Host $http_host;
        }
        location /down/l2sync/v1/ { return 502; }
        LOCATIONS
    }
}
"""


@pytest.fixture(scope="module")
def agent(host: Host, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScriptedAgent]:
    """Given a scripted agent, its gate with one token, and nginx before it."""
    home = tmp_path_factory.mktemp("proxy")
    manual = re.search(r"```nginx\n(.*?)```", (Path(__file__).parents[2] / "docs/gate.md").read_text(), re.DOTALL)
    assert manual is not None
    locations = "".join(manual[1].replace("/l2sync/", prefix) for prefix in (*PREFIXES, "/down/"))
    (home / "nginx.conf").write_text(NGINX.replace("LOCATIONS", locations))
    (home / "tokens").write_bytes(write_tokens({"ann": STORED_TOKEN}))
    with ScriptedAgent(home / "sock").running() as made:
        Gate(host, made.socket, f'tokens = "{home}/tokens"\n').start()
        command = ["nginx", "-p", f"{home}/", "-c", "nginx.conf", "-e", "error.log", "-g", "daemon off;"]
        nginx = host.popen(command, stdout=subprocess.DEVNULL)
        try:
            assert wait((home / "nginx.pid").exists), (home / "error.log").read_text()
            yield made
        finally:
            nginx.terminate()
            nginx.wait(60)


def log_in(tab: Page, url: str) -> None:
    tab.goto(url)
    tab.get_by_label("Token").fill(TOKEN)
    tab.keyboard.press("Enter")
    expect(tab.get_by_role("heading", level=1)).to_have_text(WELL)


@pytest.mark.parametrize("entered", ["/l2sync", *PREFIXES[1:]])
@pytest.mark.extended
def test_everything_works_below_a_prefix(agent: ScriptedAgent, tab: Page, entered: str) -> None:
    base, urls = f"{PROXY}{entered.rstrip('/')}/", list[str]()
    tab.on("request", lambda request: urls.append(request.url))
    agent.tell(now(SITUATIONS[WELL]))
    agent.answers[PauseQuery] = success(text="www: paused for maintenance")
    log_in(tab, PROXY + entered)
    # Actions
    tab.get_by_role("button", name="Pause www").click()
    tab.get_by_role("dialog").get_by_role("button", name="Pause").click()
    expect(tab.get_by_text("www: paused for maintenance")).to_be_visible()
    # The event stream
    agent.tell(now(SITUATIONS[ALONE]))
    expect(tab.get_by_role("heading", level=1)).to_have_text(ALONE)
    # Images and links
    assert wait(lambda: tab.evaluate("[...document.images].every(one => one.complete && one.naturalWidth)"))
    assert tab.evaluate("document.getElementById('icon').href").startswith(f"{base}page/")
    tab.get_by_role("navigation").get_by_role("link", name="Changes").click()
    expect(tab).to_have_url(f"{base}#changes")
    assert {url for url in urls if not url.startswith(base)} <= {PROXY + entered}


def test_the_slash_is_added_if_the_proxy_does_not(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    tab.goto(f"{PROXY}/bare#events", wait_until="commit")
    tab.wait_for_url(f"{PROXY}/bare/#events")
    expect(tab.get_by_role("heading", level=1)).to_have_text(ASKS)


def test_a_token_is_not_sent_to_another_prefix(agent: ScriptedAgent, tab: Page) -> None:
    agent.tell(now(SITUATIONS[WELL]))
    log_in(tab, f"{PROXY}/l2sync/")
    tab.goto(f"{PROXY}/tools/web1/")
    expect(tab.get_by_role("heading", level=1)).to_have_text(ASKS)
    tab.goto(f"{PROXY}/l2sync/page/index.html")
    expect(tab.get_by_role("heading", level=1)).to_have_text(WELL)


def test_the_error_page_of_the_proxy_is_not_blamed_on_the_agent(tab: Page) -> None:
    tab.goto(f"{PROXY}/down/")
    expect(tab.get_by_role("heading", level=1)).to_have_text("The gate doesn't answer")
