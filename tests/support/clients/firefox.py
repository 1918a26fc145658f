"""Drives the system's Firefox through WebDriver BiDi. Playwright needs commands that Firefox ESR lacks."""

import itertools
import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.processes.running import DEADLINE_S, eventually
from support.pytest_plugins.prerequisites import require
from websockets.sync.client import ClientConnection, connect

ESCAPE, ENTER = "\ue00c", "\ue007"
"""WebDriver's codes for these keys."""

_OFFLINE = 'user_pref("network.dns.disabled", true);\nuser_pref("network.proxy.type", 0);\n'
"""Firefox resolves no name, so it reaches only the addresses that a test gives it."""

_FIND = """(() => {
    const scope = [...document.querySelectorAll("dialog[open]")].at(-1) ?? document;
    const nameOf = (one) => (one.ariaLabel ?? one.labels?.[0]?.textContent ?? one.textContent).trim();
    return [...scope.querySelectorAll("a, button, input, textarea")]
        .findLast((one) => one.checkVisibility() && !one.disabled && nameOf(one) === %s);
})()"""


class Firefox:
    """One tab. errors: its uncaught exceptions."""

    def __init__(self, connection: ClientConnection) -> None:
        self.errors: list[str] = []
        self._connection = connection
        self._ids = itertools.count()
        self._send("session.new", capabilities={"alwaysMatch": {"acceptInsecureCerts": True}})
        self._send("session.subscribe", events=["log.entryAdded"])
        self._tab = self._send("browsingContext.create", type="tab")["context"]
        self._send("browsingContext.setViewport", context=self._tab, viewport={"width": 1280, "height": 800})

    def open(self, url: str) -> None:
        self._send("browsingContext.navigate", context=self._tab, url=url, wait="complete")

    def wait_for(self, expression: str) -> None:
        """Wait until a JavaScript expression is truthy."""
        eventually(lambda: self._evaluate(f"Boolean({expression})")["value"], expression)

    def expect_text(self, text: str) -> None:
        self.wait_for(f"document.body.innerText.includes({json.dumps(text)})")

    def click(self, name: str) -> None:
        """Click the last control with exactly this name, in the open dialog if there is one."""
        control = _FIND % json.dumps(name)
        self.wait_for(control)
        origin = {"type": "element", "element": {"sharedId": self._evaluate(control)["sharedId"]}}
        move = {"type": "pointerMove", "x": 0, "y": 0, "origin": origin}
        self._perform("pointer", [move, {"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}])

    def type(self, keys: str) -> None:
        self._perform("key", [{"type": action, "value": key} for key in keys for action in ("keyDown", "keyUp")])

    def _perform(self, device: str, actions: list[dict[str, Any]]) -> None:
        source = {"type": device, "id": device, "actions": actions}
        self._send("input.performActions", context=self._tab, actions=[source])

    def _evaluate(self, expression: str) -> Any:
        outcome = self._send("script.evaluate", expression=expression, target={"context": self._tab}, awaitPromise=True)
        assert outcome["type"] == "success", outcome
        return outcome["result"]

    def _send(self, method: str, **parameters: Any) -> Any:
        """Return a command's result, and record the errors that are logged meanwhile."""
        self._connection.send(json.dumps({"id": next(self._ids), "method": method, "params": parameters}))
        while (message := json.loads(self._connection.recv(DEADLINE_S)))["type"] == "event":
            if message["params"]["type"] == "javascript" and message["params"]["level"] == "error":
                self.errors.append(message["params"]["text"])
        assert message["type"] == "success", message
        return message["result"]


@contextmanager
def firefox(profile: Path) -> Iterator[Firefox]:
    """Run a headless Firefox. profile: an empty directory."""
    (profile / "user.js").write_text(_OFFLINE)
    command = [require("firefox-esr"), "--headless", "--no-remote", "--remote-debugging-port=0", "--profile", profile]
    announcement = profile / "WebDriverBiDiServer.json"
    with subprocess.Popen(command, env={"HOME": str(profile)}, stdout=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: announcement.exists() and announcement.stat().st_size > 0, "Firefox listens")
            port = json.loads(announcement.read_text())["ws_port"]
            with connect(f"ws://127.0.0.1:{port}/session", proxy=None, ping_interval=None) as connection:
                yield Firefox(connection)
        finally:
            process.kill()
