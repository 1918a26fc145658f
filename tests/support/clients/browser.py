"""Drives the web UI in Chromium, and calls the HTTP API to arrange and to check what a test needs."""

import functools
import json
import os
import re
from pathlib import Path
from typing import Any

import urllib3
from playwright.sync_api import ConsoleMessage, Page, Request, Route, expect
from support.processes.running import DEADLINE_S, Running
from support.pytest_plugins.prerequisites import require

from holdfast.client.local.node import LocalNode

SCREENSHOTS_VARIABLE = "UI_SCREENSHOTS"
"""Names a folder. If it is set, `Ui.check` saves each screen there in both themes and at phone width."""

DESKTOP, PHONE = {"width": 1280, "height": 800}, {"width": 390, "height": 780}

CHROMIUM_FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--disable-gpu",
    "--in-process-gpu",
)

_FOREMOST = "dialog[open], body:not(:has(dialog[open]))"
_TOKEN = re.compile(r"\bh[a-z]{2}\.[\w-]{20}")

_PLAIN_PAGE = "/ui/assets/icon.svg"
"""A page of the UI's origin that runs no script."""

_ALLOWED_KEYS = ("holdfast.theme", "holdfast.login", "holdfast.logout", "holdfast.provider.logout")

_SET_SESSION = """(token) => {
    sessionStorage.clear();
    const lastLogout = localStorage["holdfast.logout"];
    const session = {token, displayName: "tester", namespace: "", issued: false, lastLogout};
    if (token) sessionStorage.setItem("holdfast.session", JSON.stringify(session));
}"""

_HOLD_RESPONSE = """(path) => {
    const send = fetch;
    window.sentMethods = [];
    window.sentUrls = [];
    window.fetch = async (url, options) => {
        sentUrls.push(url);
        const isFirst = url.split("?")[0] === `/v1/${path}` && sentMethods.push(options.method) === 1;
        const response = await send(url, options);
        if (!isFirst) return response;
        const bytes = await response.arrayBuffer();
        response.arrayBuffer = async () => bytes;
        response.text = async () => new TextDecoder().decode(bytes);
        response.json = async () => JSON.parse(await response.text());
        document.body.dataset.held = "true";
        return new Promise((resolve) => { window.releaseResponse = () => resolve(response) });
    };
}"""
"""It reads the body in advance, so that the application handles the response within one task."""

KEEP_ANNOUNCEMENTS = """{
    const kept = Object.assign(document.createElement("div"), {className: "visually-hidden", ariaHidden: "true"});
    const forget = () => { kept.textContent = ""; kept.remove(); };
    for (const type of ["pointerdown", "keydown"]) addEventListener(type, forget, true);
    new MutationObserver((changes) => {
        for (const {target} of changes) {
            const region = (target.closest ? target : target.parentElement)?.closest(".visually-hidden[aria-live]");
            if (region?.textContent) document.body.appendChild(kept).append(`${region.textContent} `);
        }
    }).observe(document, {childList: true, characterData: true, subtree: true});
}"""
"""A script for every page. It keeps the text of toasts and of "Copied" until the next click or key press, because the
UI removes them after a few seconds, which may be before a test on a busy machine looks."""
_RUN_AXE = """async (options) => (await axe.run(document, {...options, resultTypes: ["violations"]})).violations
    .filter((violation) => ["serious", "critical"].includes(violation.impact))
    .flatMap((violation) => violation.nodes.map((node) => `${violation.id}: ${node.html}: ${node.failureSummary}`))"""


class _RetryUnavailable(urllib3.Retry):
    """Returns a 429 to the test. By default, urllib3 would sleep until the rate limit's interval ends."""

    RETRY_AFTER_STATUS_CODES = frozenset({503})


class Api:
    """The HTTP API with the root token. A method returns the response's `data`, and fails the test on an error."""

    def __init__(self, running: Running) -> None:
        self._running = running
        self._pool = urllib3.PoolManager(
            ca_certs=str(running.cluster.ca_file), timeout=DEADLINE_S, retries=_RetryUnavailable(3)
        )

    def close(self) -> None:
        self._pool.clear()

    def send(self, method: str, path: str, body: Any = None, **headers: str) -> urllib3.BaseHTTPResponse:
        """Send a request. body: JSON text, or a value to encode. headers: `namespace="a"` sets X-Vault-Namespace."""
        node = next(node for node in self._running.cluster.nodes if node.running)
        fields = {"token": self._running.token} | headers
        return self._pool.request(
            method,
            f"https://{node.api_address}/v1/{path}",
            body=body if body is None or isinstance(body, str) else json.dumps(body),
            headers={f"X-Vault-{name.replace('_', '-')}": value for name, value in fields.items()},
        )

    def request(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Return the whole response body."""
        response = self.send(method, path, body, **headers)
        assert response.status < 300, f"{method} {path}: {response.status} {response.data!r}"
        return response.json() if response.data else {}

    def read(self, path: str, **headers: str) -> Any:
        return self.request("GET", path, **headers).get("data")

    def write(self, path: str, body: Any = None, **headers: str) -> Any:
        return self.request("POST", path, body, **headers).get("data")

    def delete(self, path: str, **headers: str) -> None:
        self.request("DELETE", path, **headers)

    def create_token(self, name: str, policy: str, **parameters: Any) -> str:
        """Write the policy `name`, and return a token that has it and the default policy."""
        self.write(f"sys/policies/acl/{name}", {"policy": policy})
        return self.request("POST", "auth/token/create", {"policies": [name], **parameters})["auth"]["client_token"]


@functools.cache
def _read_axe() -> str:
    return Path(require("axe-core")).read_text()


class Ui:
    """A browser tab. It records what must never happen in any test; see `problems`.

    requests: "METHOD path" of each API request, relative to /v1/ and without the query.
    origins: the origins that the tab may contact.
    problems: uncaught errors, CSP violations, requests to other origins, tokens in URLs, and data in localStorage.
    """

    def __init__(self, page: Page, running: Running) -> None:
        self.page = page
        self.running = running
        self.requests: list[str] = []
        self.origins: set[str] = set()
        self.problems: list[str] = []
        self._listeners: dict[Any, Any] = {
            "request": self._record_request,
            "console": self._record_message,
            "pageerror": lambda error: self.problems.append(f"uncaught: {error.stack or error}"),
        }
        for event, listener in self._listeners.items():
            page.on(event, listener)

    def reset(self) -> None:
        """Check and clear the tab's storage, and stop the application, so that another test can use the tab."""
        page = self.page
        if page.url.startswith("https:"):
            keys = page.evaluate("() => { const keys = Object.keys(localStorage); localStorage.clear(); return keys }")
            self.problems += [f"{key} is in localStorage" for key in keys if key not in _ALLOWED_KEYS]
        for event, listener in self._listeners.items():
            page.remove_listener(event, listener)
        page.unroute_all()
        node = next(node for node in self.running.cluster.nodes if node.running)
        page.goto(f"https://{node.api_address}{_PLAIN_PAGE}")
        page.emulate_media(color_scheme="light")
        if page.viewport_size != DESKTOP:
            page.set_viewport_size(DESKTOP)

    def stop_recording_requests(self) -> None:
        """For a test with tens of thousands of requests: Playwright keeps each one that it reports."""
        self.page.remove_listener("request", self._listeners.pop("request"))

    def open(self, path: str, *, token: str | None = None, node: LocalNode | None = None) -> Page:
        """Load /ui`path` from a node, by default the first. token: the root token by default; "" for no login."""
        origin = f"https://{(node or self.running.cluster.nodes[0]).api_address}"
        self.origins.add(origin)
        token = self.running.token if token is None else token
        if not self.page.url.startswith(f"{origin}/"):
            self.page.goto(origin + _PLAIN_PAGE)
        self.page.evaluate(_SET_SESSION, token)
        self.page.goto(f"{origin}/ui{path}")
        return self.page

    def click(self, name: str) -> None:
        """Click the button or link with exactly this name, in the open dialog if there is one."""
        scope = self.page.locator(_FOREMOST).last
        button = scope.get_by_role("button", name=name, exact=True)
        button.or_(scope.get_by_role("link", name=name, exact=True)).click()

    def fill(self, label: str, value: str) -> None:
        self.page.get_by_label(label, exact=True).fill(value)

    def select_login_method(self, name: str) -> None:
        self.page.get_by_label("Login method").select_option(label=name)

    def enter_token(self, token: str) -> None:
        """Log in, and wait for the next screen, because the login page has similar fields and links."""
        self.fill("Token", token)
        self.click("Log in")
        expect(self.page.get_by_role("heading", name="Log in", exact=True)).to_be_hidden()

    def go_idle(self) -> None:
        """End this tab's session, and restore its clock so that other tabs' sessions appear current."""
        self.page.evaluate("""() => {
            const now = Date.now;
            Date.now = () => now() + 16 * 60000;
            dispatchEvent(new Event("pageshow"));
            Date.now = now;
        }""")

    def withhold_precondition(self, path: str) -> None:
        """Have the next read of `path` return no precondition, so that the page reads again before it writes."""

        def strip(route: Route) -> None:
            route.continue_(headers={**route.request.headers, "x-holdfast-observe": ""})

        self.page.route(f"**/v1/{path}", strip, times=1)

    def click_and_hold_response(self, name: str, path: str) -> None:
        """Click, and keep the next response from `path` from the application until `deliver_response`."""
        self.page.evaluate(_HOLD_RESPONSE, path)
        self.click(name)
        expect(self.page.locator("body")).to_have_attribute("data-held", "true")

    def deliver_response(self) -> None:
        """Return once the application has handled the held response."""
        self.page.evaluate("() => { releaseResponse(); return new Promise((resolve) => setTimeout(resolve)) }")

    def expect_text(self, text: str | re.Pattern[str]) -> None:
        expect(self.page.get_by_text(text).filter(visible=True).first).to_be_visible()

    def check(self, name: str, *, dark: bool = False) -> None:
        """Check the current screen with axe-core. dark: also check its contrast, in both themes.

        With SCREENSHOTS_VARIABLE, always check both themes and the phone width, and save screenshots as `name`-*.png.
        """
        page, folder = self.page, os.environ.get(SCREENSHOTS_VARIABLE)
        expect(page.locator(_FOREMOST).last.locator('[aria-busy="true"]')).to_have_count(0)
        if not page.evaluate("'axe' in window"):
            page.evaluate(f"() => {{ {_read_axe()} }}")

        def save(variant: str) -> None:
            if folder:
                whole = not page.locator("dialog[open]").count()
                page.evaluate("scrollTo(0, 0)")  # otherwise the top bar covers the middle of the image
                page.screenshot(path=Path(folder, f"{name}-{variant}.png"), full_page=whole)

        save("light")
        # These two rules cost the most. A violation of "region" is never serious, and all screens share their colors.
        rules = {"region": {"enabled": False}, "color-contrast": {"enabled": bool(dark or folder)}}
        violations = page.evaluate(_RUN_AXE, {"rules": rules})
        if dark or folder:
            self._set_theme("dark")
            save("dark")
            violations += page.evaluate(_RUN_AXE, {"runOnly": ["color-contrast"]})
            self._set_theme("light")
        if folder:
            page.set_viewport_size(PHONE)
            save("phone")
            if page.evaluate("document.documentElement.scrollWidth > innerWidth"):
                violations.append("the page is wider than a phone")
            page.set_viewport_size(DESKTOP)
        assert not violations, f"{name}:\n" + "\n".join(violations)

    def _set_theme(self, theme: Any) -> None:
        self.page.emulate_media(color_scheme=theme)
        expect(self.page.locator("html")).to_have_attribute("data-theme", theme)

    def _record_request(self, request: Request) -> None:
        url = request.url.removeprefix("blob:")
        if not url.startswith(("data:", *(f"{origin}/" for origin in self.origins))):
            self.problems.append(f"a request to another origin: {url}")
        if _TOKEN.search(url):
            self.problems.append(f"a token in a URL: {url}")
        if "/v1/" in url:
            self.requests.append(f"{request.method} {url.partition('/v1/')[2].partition('?')[0]}")

    def _record_message(self, message: ConsoleMessage) -> None:
        if re.search("Content.Security.Policy|Trusted ?(Type|HTML|Script)", message.text):
            self.problems.append(message.text)
