"""The site that `make docs` builds, in a real browser."""

import functools
import re
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import yaml
from playwright.sync_api import expect, sync_playwright
from support.clients.browser import CHROMIUM_FLAGS, DESKTOP
from support.pytest_plugins.prerequisites import require

pytestmark = pytest.mark.slow

_TIMEOUT_MS = 120_000
_SEARCH_ALL = """questions => {
  const ranking = new Ranking(PAGES);
  return questions.map(question => ranking.search(question).map(result => result.page.name));
}"""


@pytest.fixture
def site():
    return Path(require("manual-site")).parent


@pytest.fixture
def address(site):
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=site)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture(scope="module")
def browser():
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=require("chromium-headless-shell"), args=CHROMIUM_FLAGS)
        yield browser
        browser.close()


@pytest.fixture
def page(browser, address):
    """A tab in which any failed request, other host or script error fails the test."""
    problems = []
    page = browser.new_page(viewport=DESKTOP, permissions=["clipboard-read", "clipboard-write"])
    page.set_default_timeout(_TIMEOUT_MS)
    page.route(lambda url: not url.startswith(address), lambda route: route.abort())
    page.on("request", lambda request: request.url.startswith(address) or problems.append(request.url))
    page.on("response", lambda response: response.status < 400 or problems.append(response.url))
    page.on("pageerror", lambda error: problems.append(error))
    yield page
    page.close()
    assert not problems


def test_search_ranks_the_runbook_first_and_the_navigation_shows_its_group(page, address):
    page.goto(address)
    search = page.get_by_role("textbox", name="Search")
    search.fill("quorum lost")
    search.press("Enter")
    expect(page.locator("#search-results a").first).to_be_focused(timeout=_TIMEOUT_MS)
    page.keyboard.press("Enter")
    page.wait_for_url(lambda url: "search.html" not in url)
    assert "operations/quorum-recovery.html" in page.url
    group = page.locator(".sidebar-tree .caption:has(+ ul .current-page)")
    expect(group).to_have_text("Operations: Incidents", timeout=_TIMEOUT_MS)


def test_search_finds_the_answer_to_most_questions_and_no_design_page(page, address):
    answers = yaml.safe_load(Path(__file__).with_name("manual_questions.yaml").read_text())
    page.goto(f"{address}search.html")
    results = page.evaluate(_SEARCH_ALL, list(answers))
    missed = {
        question: names[:3]
        for (question, pattern), names in zip(answers.items(), results, strict=True)
        if not any(re.search(pattern, name) for name in names[:3])
    }
    assert len(missed) <= len(answers) // 10, missed
    assert not [name for names in results for name in names if name.endswith("DESIGN")]
    variants = {
        "kuberentes": "kubernetes",
        "aprole": "approle",
        "roottoken": "root token",
        "won\u2019t": "cannot",
    }
    assert page.evaluate(_SEARCH_ALL, list(variants)) == page.evaluate(_SEARCH_ALL, list(variants.values()))
    assert page.evaluate(_SEARCH_ALL, ["", "how do I", "\\ ( [ *", "密码", "q" * 10_000]) == [[]] * 5


@pytest.mark.parametrize("question", ["inject secrets into pod", "kubernetes operator", "mount a secret in a pod"])
def test_search_ranks_the_tested_ways_into_kubernetes_above_the_untested(page, address, question):
    page.goto(f"{address}search.html")
    (names,) = page.evaluate(_SEARCH_ALL, [question])
    above = names[: names.index("docs/operations/kubernetes-untested")]
    assert {"docs/getting-started/kubernetes-application", "docs/operations/kubernetes-external-secrets"} <= set(above)


def test_search_works_without_a_server_and_shows_markup_as_text(browser, site):
    page = browser.new_page()
    page.goto(f"{(site / 'search.html').as_uri()}?q=<img src=x> constructor (snapshot")
    expect(page.locator("#search-results li").first).to_be_visible(timeout=_TIMEOUT_MS)
    assert not page.locator("img[src=x]").count()
    page.goto(f"{(site / 'search.html').as_uri()}?q=zzzzqq")
    expect(page.get_by_role("status")).to_contain_text("did not match", timeout=_TIMEOUT_MS)
    page.close()


def test_button_copies_a_command_and_output_has_none(page, address):
    page.goto(f"{address}docs/getting-started/production-cluster.html")
    block = page.locator(".highlight-sh").first
    block.locator(".copybtn").click()
    assert page.evaluate("navigator.clipboard.readText()") == block.locator("pre").text_content().strip()
    assert page.locator(".highlight-text").count()
    assert not page.locator(".highlight-text .copybtn").count()


def test_architecture_is_an_image(page, address):
    page.goto(f"{address}docs/getting-started/overview.html")
    assert page.locator("#architecture img").evaluate("image => image.naturalWidth") > 0


def test_no_file_loads_from_another_host(site):
    remote = re.compile(r"""(?:<(?:script|img|link|iframe)\b[^>]*\b(?:src|href)=|url\(|@import )["']?(?:https?:)?//""")
    files = [*site.rglob("*.html"), *site.rglob("*.css")]
    assert len(files) > 150
    assert not [file for file in files if remote.search(file.read_text())]
