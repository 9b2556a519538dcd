"""The files of the page: who gets them, and what a browser may do with them."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from urllib.parse import urljoin

import httpx2
import pytest

from l2sync.gate.http.server import build_app
from l2sync.gate.http.settings import HttpSettings
from l2sync.gate.page.routes import STATIC, page_routes


@pytest.fixture
async def browser() -> AsyncIterator[httpx2.AsyncClient]:
    """Given a browser on this host."""
    transport = httpx2.ASGITransport(build_app(page_routes(), HttpSettings()))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1:10000") as client:
        yield client


async def test_the_page_and_all_that_it_names_is_there(browser: httpx2.AsyncClient) -> None:
    page = await browser.get("/")
    assert page.headers["content-type"].startswith("text/html")
    named = {f"/{url}" for url in re.findall(r'(?:src|href)="([^#"]+)"', page.text)}
    for file in STATIC.glob("*.js"):
        named |= {f"/page/{name}" for name in re.findall(r'from "\./([\w.]+)"', file.read_text())}
    assert len(named) > 10
    for path in named:
        assert (await browser.get(path)).status_code == 200, path


async def test_a_browser_runs_nothing_but_the_scripts_of_the_page(browser: httpx2.AsyncClient) -> None:
    for path in ("/", "/page/main.js", "/page/good.svg"):
        policy = (await browser.get(path)).headers["content-security-policy"]
        assert "default-src 'none'" in policy and "script-src 'self'" in policy and "unsafe" not in policy
        assert "require-trusted-types-for 'script'" in policy and "frame-ancestors 'none'" in policy
    page = (await browser.get("/")).text
    assert not re.search(r"<script(?![^>]* src=)|<style|style=|\son\w+=", page)


def test_the_page_needs_nothing_from_elsewhere() -> None:
    for file in STATIC.iterdir():
        urls = set(re.findall(r"https?://[^\s\"']+", file.read_text()))
        assert urls <= {"http://www.w3.org/2000/svg"}, file.name


async def test_a_file_is_sent_again_only_after_it_has_changed(browser: httpx2.AsyncClient) -> None:
    first = await browser.get("/page/main.js")
    again = await browser.get("/page/main.js", headers={"If-None-Match": first.headers["etag"]})
    assert (again.status_code, again.content) == (304, b"")


@pytest.mark.parametrize("path", ["/page/", "/page/routes.py", "/page/../routes.py", "/page/%2e%2e/routes.py"])
async def test_no_other_file_can_be_had(browser: httpx2.AsyncClient, path: str) -> None:
    assert (await browser.get(path)).status_code == 404


def test_no_url_of_an_asset_or_the_api_is_absolute() -> None:
    for file in STATIC.iterdir():
        assert not re.search(r"""["'`(]/(page|l2sync)/|(src|href)[=:] ?["'`]/""", file.read_text()), file.name


@pytest.mark.parametrize(
    ("path", "target"),
    [("page/index.html", ""), ("page/main.js/", "page/main.js"), ("page/main.js//?a=%ff", "page/main.js?a=%ff")],
)
async def test_a_redirect_stays_below_the_prefix_of_a_proxy(
    browser: httpx2.AsyncClient, path: str, target: str
) -> None:
    location = (await browser.get(f"/{path}")).headers["location"]
    outside = "https://proxy.example/prefix/"
    # urljoin drops empty segments, which browsers keep
    assert urljoin(outside + path.replace("//", "/empty/"), location) == outside + target
