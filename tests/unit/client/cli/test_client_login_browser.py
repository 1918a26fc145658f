"""The local callback server for OIDC browser logins."""

import http.client
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, cast

from holdfast.client.cli.app import App
from holdfast.client.cli.login.browser import log_in_by_browser
from holdfast.client.local import free_ports


def test_callback_accepts_only_the_started_login() -> None:
    (port,) = free_ports(1)
    answers, shown = [], {}

    def visit() -> None:
        for query in ("error=denied", "code=theirs&state=another", "code=mine&state=begun"):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
            connection.request("GET", f"/oidc/callback?{query}")
            answers.append(connection.getresponse().status)
            connection.close()

    browser = threading.Thread(target=visit)

    def write(_path: str, _data: Any) -> Any:
        browser.start()
        return SimpleNamespace(data={"auth_url": "https://login.example.com/?state=begun"})

    @contextmanager
    def client(**_: Any) -> Iterator[Any]:
        yield SimpleNamespace(logical=SimpleNamespace(write=write, read=lambda _path, data: shown.update(data)))

    app = cast("App", SimpleNamespace(client=client))
    log_in_by_browser(app, {"port": str(port), "skip_browser": "true"}, "oidc")
    browser.join(30)
    assert answers == [404, 404, 200]
    assert (shown["code"], shown["state"]) == ("mine", "begun")
