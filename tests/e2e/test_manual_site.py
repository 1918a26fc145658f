"""The site that `make docs` builds, in a real browser."""

import functools
import re
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from playwright.sync_api import expect, sync_playwright
from support.clients.browser import CHROMIUM_FLAGS, DESKTOP
from support.pytest_plugins.prerequisites import require

pytestmark = pytest.mark.slow

_TIMEOUT_MS = 120_000


@pytest.fixture
def site():
    return Path(require("manual-site")).parent


@pytest.fixture
def address(site):
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=site)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def test_search_ranks_the_runbook_first_and_the_navigation_shows_its_group(address):
    problems = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=require("chromium-headless-shell"), args=CHROMIUM_FLAGS)
        page = browser.new_page(viewport=DESKTOP)
        page.set_default_timeout(_TIMEOUT_MS)
        page.route(lambda url: not url.startswith(address), lambda route: route.abort())
        page.on("request", lambda request: request.url.startswith(address) or problems.append(request.url))
        page.on("response", lambda response: response.status < 400 or problems.append(response.url))
        page.goto(address)
        search = page.get_by_role("textbox", name="Search")
        search.fill("quorum lost")
        search.press("Enter")
        page.locator("#search-results a").first.press("Enter")  # the link moves when the search ends
        page.wait_for_url(lambda url: "search.html" not in url)
        assert "operations/quorum-recovery.html" in page.url
        group = page.locator(".sidebar-tree .caption:has(+ ul .current-page)")
        expect(group).to_have_text("Operations: Incidents", timeout=_TIMEOUT_MS)
        browser.close()
    assert not problems


def test_no_file_loads_from_another_host(site):
    remote = re.compile(r"""(?:<(?:script|img|link|iframe)\b[^>]*\b(?:src|href)=|url\(|@import )["']?(?:https?:)?//""")
    files = [*site.rglob("*.html"), *site.rglob("*.css")]
    assert len(files) > 150
    assert not [file for file in files if remote.search(file.read_text())]
