"""A real OpenID provider, the npm package oidc-provider, and a browser for it."""

import contextlib
import subprocess
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

import requests
from support.checkout import ROOT
from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

SECRET = "client-secret"
REDIRECT_URI = "http://localhost:8250/oidc/callback"
"""Never requested: the browser stops at a redirect to it."""


class Provider:
    def __init__(self, url: str, browser: requests.Session) -> None:
        self.url = url
        self._browser = browser

    def set_claims(self, account: str, *, id_token: dict[str, Any], userinfo: dict[str, Any]) -> None:
        claims = {"id_token": id_token, "userinfo": userinfo}
        self._browser.put(f"{self.url}/accounts/{account}", json=claims).raise_for_status()

    def authorize(self, url: str, account: str) -> dict[str, str]:
        """Log in at an authorization URL, and return the callback's parameters."""
        self._browser.cookies.clear()
        url += f"&login_hint={account}"
        for _ in range(5):
            response = self._browser.get(url, allow_redirects=False)
            assert response.is_redirect, response.text
            url = urljoin(url, response.headers["Location"])
            if url.startswith(REDIRECT_URI):
                return {name: value for name, value in parse_qsl(urlsplit(url).query) if name != "iss"}
        raise AssertionError("the provider does not redirect to the client")

    def issue_id_token(self, account: str) -> str:
        """Return an ID token with the audience "post"."""
        client = {"client_id": "post", "redirect_uri": REDIRECT_URI}
        query = urlencode({**client, "response_type": "code", "scope": "openid groups"})
        code = self.authorize(f"{self.url}/auth?{query}", account)["code"]
        form = {**client, "client_secret": SECRET, "grant_type": "authorization_code", "code": code}
        return self._browser.post(f"{self.url}/token", form).json()["id_token"]


@contextlib.contextmanager
def start_provider() -> Iterator[Provider]:
    require("node-modules")
    (port,) = free_ports(1)
    command = [require("node"), ROOT / "tests/clients/node/accounts_provider.js", str(port), SECRET, REDIRECT_URI]
    with (
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process,
        requests.Session() as browser,
    ):
        try:
            assert process.stdout is not None
            assert "ready\n" in process.stdout, "the OpenID provider did not start"
            browser.trust_env = False
            yield Provider(f"http://127.0.0.1:{port}", browser)
        finally:
            process.kill()
