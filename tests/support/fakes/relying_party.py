"""An application that logs its users in with Authlib, and a load balancer in front of its OIDC provider."""

import contextlib
import secrets
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import requests
from authlib.integrations.requests_client import OAuth2Session
from authlib.oidc.core import CodeIDToken
from joserfc import jwt
from joserfc.jwk import KeySet
from support.clients.browser import Ui
from support.processes.running import DEADLINE_S, Running
from support.pytest_plugins.prerequisites import require

_HAPROXY = """
global
  maxconn 100
listen nodes
  mode http
  timeout connect 60s
  timeout client 600s
  timeout server 600s
  balance roundrobin
  bind fd@{descriptor} ssl crt {identity}
"""


@contextlib.contextmanager
def load_balancer(running: Running, directory: Path) -> Iterator[str]:
    """Yield the URL of an HAProxy that sends consecutive requests to different nodes."""
    cluster = running.cluster
    identity = directory / "identity.pem"
    files = [cluster.certs_dir / f"{cluster.nodes[0].node_id}.{suffix}" for suffix in ("crt", "key")]
    identity.write_text("".join(file.read_text() for file in files))
    backends = [f"  server {node.node_id} {node.api_address} ssl verify none\n" for node in cluster.nodes]
    config = directory / "haproxy.cfg"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        config.write_text(_HAPROXY.format(descriptor=listener.fileno(), identity=identity) + "".join(backends))
        with subprocess.Popen([require("haproxy"), "-db", "-f", config], pass_fds=[listener.fileno()]) as process:
            try:
                yield f"https://127.0.0.1:{listener.getsockname()[1]}"
            finally:
                process.kill()


class RelyingParty:
    """It fetches the provider's keys only once, like an application with a cache."""

    def __init__(self, issuer: str, client: dict[str, Any], ca_file: Path) -> None:
        self.id = client["client_id"]
        self.redirect_uri = client["redirect_uris"][0]
        self.id_token = ""
        self._secret = client["client_secret"]
        self._issuer = issuer
        self._http: dict[str, Any] = {"verify": str(ca_file), "timeout": DEADLINE_S}
        self.metadata = requests.get(f"{issuer}/.well-known/openid-configuration", **self._http).json()
        self._keys = KeySet.import_key_set(requests.get(self.metadata["jwks_uri"], **self._http).json())
        self._verifier = secrets.token_hex(32)
        self._state = ""

    def _session(self) -> OAuth2Session:
        return OAuth2Session(
            self.id, self._secret, scope="openid", redirect_uri=self.redirect_uri, code_challenge_method="S256"
        )

    def login_url(self, **parameters: str) -> str:
        url, self._state = self._session().create_authorization_url(
            self.metadata["authorization_endpoint"], code_verifier=self._verifier, nonce="once", **parameters
        )
        return url

    def begin(self, ui: Ui, **parameters: str) -> None:
        ui.page.goto(self.login_url(**parameters), wait_until="commit")

    def response(self, ui: Ui) -> dict[str, str]:
        """Wait until the browser returns, and return the parameters that it brings."""
        ui.page.wait_for_url(lambda url: url.startswith(self.redirect_uri) and self._state in url)
        return dict(parse_qsl(urlsplit(ui.page.url).query))

    def finish(self, ui: Ui) -> dict[str, Any]:
        """Redeem the code, and return the verified claims."""
        code = self.response(ui)["code"]
        with self._session() as session:
            tokens = session.fetch_token(
                self.metadata["token_endpoint"], code=code, code_verifier=self._verifier, **self._http
            )
            user = session.get(self.metadata["userinfo_endpoint"], **self._http).json()
        self.id_token = tokens["id_token"]
        decoded = jwt.decode(self.id_token, self._keys)
        expected = {"iss": {"value": self._issuer}, "aud": {"value": self.id}, "sub": {"value": user["sub"]}}
        context = {"nonce": "once", "access_token": tokens["access_token"], "client_id": self.id}
        CodeIDToken(decoded.claims, decoded.header, expected, context).validate(leeway=5)
        return decoded.claims
