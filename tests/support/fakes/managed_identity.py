"""A mock of a managed identity: its issuer, and App Service's token endpoint on loopback."""

import contextlib
import json
import threading
import time
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from support.fakes.issuer import Issuer as Signer

TENANT = "11111111-1111-1111-1111-111111111111"
SUBJECT = "22222222-2222-2222-2222-222222222222"
ISSUER = f"https://sts.example.test/{TENANT}/"
LIFETIME_S = 86_400


class Issuer:
    """Signs the tokens of one identity. config: the parameters of a JWT auth method that trusts it."""

    def __init__(self) -> None:
        self._signer = Signer()
        self.config = {"jwt_validation_pubkeys": [self._signer.pem()], "bound_issuer": ISSUER}

    def role(self, audience: str, policies: Sequence[str]) -> dict[str, Any]:
        """Return the parameters of a role for the identity."""
        bindings = {"bound_audiences": [audience], "bound_subject": SUBJECT, "bound_claims": {"tid": TENANT}}
        return {"user_claim": "sub", "token_policies": policies, **bindings}

    def token(self, audience: str, *, now: float = 0, **changes: Any) -> str:
        """Return an access token. changes: other values of its claims."""
        issued = int(now or time.time())
        claims = {"iss": ISSUER, "aud": audience, "tid": TENANT, "sub": SUBJECT, "oid": SUBJECT}
        return self._signer.token(**claims | {"nbf": issued, "exp": issued + LIFETIME_S} | changes)


@contextlib.contextmanager
def identity_endpoint(issuer: Issuer) -> Iterator[dict[str, str]]:
    """Serve tokens, and yield the environment variables that direct ManagedIdentityCredential here."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            (resource,) = parse_qs(urlsplit(self.path).query)["resource"]
            token = {"access_token": issuer.token(resource), "expires_on": str(int(time.time()) + LIFETIME_S)}
            body = json.dumps(token | {"resource": resource, "token_type": "Bearer"}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield {"IDENTITY_ENDPOINT": f"http://127.0.0.1:{server.server_port}/token", "IDENTITY_HEADER": "unused"}
        finally:
            server.shutdown()
