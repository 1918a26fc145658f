"""A fake Google Cloud on loopback: service accounts and keys, project policies, and OAuth tokens.

Google provides no emulator. Paths, methods and fields follow its discovery documents (iam v1, iamcredentials v1,
cloudresourcemanager v3), and signatures are verified. Three counters simulate propagation delays:

slow_to_know: how many requests about a new account are rejected.
slow_keys: how many of the next token requests are rejected, as for a new key.
stale_keys: how many of the next requests that list or delete keys find none.
"""

import base64
import json
import re
import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

import jwt
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key
from support.samples.gcp import ENGINE, credentials, one_key

from holdfast.engines.gcp.keys import certificate

UNIQUE_ID = "100000000000000000001"

_ACCOUNT = re.compile(r"/iam/v1/projects/([^/]+)/serviceAccounts/([^/:]+)(?:/keys(?:/([^/:]+))?)?(:upload)?")


_ANY_TIME = {"verify_exp": False, "verify_iat": False}
"""Tests use fake clocks, so token times are not verified."""


def _public(key: Any) -> str:
    return str(key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode())


def _unconditional(binding: dict[str, Any]) -> dict[str, Any]:
    """Convert to the form of policy version 1."""
    if "condition" not in binding:
        return binding
    return {"role": f"{binding['role']}_withcond_2b17cc25d2cd9e2c54d8", "members": binding["members"]}


@dataclass
class GoogleCloud:
    """accounts: the public keys of each, by their ids. policies: the bindings of each project."""

    url: str = ""
    accounts: dict[str, dict[str, str]] = field(default_factory=dict)
    policies: dict[str, dict[str, Any]] = field(default_factory=dict)
    tokens: dict[str, str] = field(default_factory=dict)
    slow_to_know: int = 0
    slow_keys: int = 0
    stale_keys: int = 0
    outage: str = ""
    """The paths that begin with this get status 503."""
    certificates: dict[str, str] = field(default_factory=dict)
    unknown: dict[str, int] = field(default_factory=dict)
    lock: threading.RLock = field(default_factory=threading.RLock)

    def config(self) -> dict[str, Any]:
        """Return the engine configuration for this server."""
        return {
            "credentials": credentials(token_uri=f"{self.url}/token", private_key_id="first"),
            "endpoint": f"{self.url}/{{service}}",
        }

    def everything(self) -> dict[str, Any]:
        """Return the whole state, for comparisons."""
        with self.lock:
            members = {name: policy.get("bindings", []) for name, policy in self.policies.items()}
            return json.loads(json.dumps({"accounts": self.accounts, "policies": members}))  # type: ignore[no-any-return]

    def who(self, token: str) -> str | None:
        """Return the account that a token belongs to."""
        return self.tokens.get(token)

    def answer(self, method: str, path: str, query: dict[str, list[str]], body: Any, token: str) -> tuple[int, Any]:
        """Return the status and the JSON body for a request."""
        if self.outage and path.startswith(self.outage):
            return 503, {"error": {"status": "UNAVAILABLE"}}
        if path == "/token":
            return self._token(body)
        if self.who(token) is None:
            return 401, {"error": {"status": "UNAUTHENTICATED"}}
        if method == "POST" and (found := re.fullmatch(r"/iam/v1/projects/([^/]+)/serviceAccounts", path)):
            return self._make(found[1], body)
        if found := re.fullmatch(r"/iamcredentials/v1/projects/-/serviceAccounts/([^/:]+):generateAccessToken", path):
            return 200, {"accessToken": self._issue(found[1]), "expireTime": "2030-01-01T00:00:00Z"}
        if found := re.fullmatch(r"/cloudresourcemanager/v3/projects/([^/:]+):(get|set)IamPolicy", path):
            return self._policy(found[1], found[2], body)
        found = _ACCOUNT.fullmatch(path)
        if found is None:
            return 404, {"error": {"status": "NOT_FOUND", "message": "no such method"}}
        return self._account(method, found, query, body)

    def _token(self, body: Any) -> tuple[int, Any]:
        if self.slow_keys:
            self.slow_keys -= 1
            return 400, {"error": "invalid_grant", "error_description": "Invalid JWT Signature."}
        assert body["grant_type"] == ["urn:ietf:params:oauth:grant-type:jwt-bearer"]
        assertion = body["assertion"][0]
        claims = jwt.decode(assertion, options={"verify_signature": False})
        for public in self.accounts.get(claims["iss"], {}).values():
            try:
                jwt.decode(
                    assertion,
                    public,
                    ["RS256"],
                    audience=f"{self.url}/token",
                    options={"verify_exp": False, "verify_iat": False},
                )
            except jwt.InvalidTokenError:
                continue
            return 200, {"access_token": self._issue(claims["iss"]), "expires_in": 3599, "token_type": "Bearer"}
        return 400, {"error": "invalid_grant", "error_description": "Invalid JWT Signature."}

    def _issue(self, email: str) -> str:
        token = f"ya29.{secrets.token_hex(8)}"
        self.tokens[token] = email
        return token

    def _make(self, project: str, body: Any) -> tuple[int, Any]:
        assert body.keys() <= {"accountId", "serviceAccount"}
        assert re.fullmatch(r"[a-z]([-a-z0-9]*[a-z0-9])", body["accountId"])
        assert 6 <= len(body["accountId"]) <= 30
        email = f"{body['accountId']}@{project}.iam.gserviceaccount.com"
        if email in self.accounts:
            return 409, {"error": {"status": "ALREADY_EXISTS"}}
        self.accounts[email], self.unknown[email] = {}, self.slow_to_know
        return 200, {"name": f"projects/{project}/serviceAccounts/{email}", "email": email}

    def _known(self, email: str) -> bool:
        self.unknown[email] = self.unknown.get(email, 0) - 1
        return email in self.accounts and self.unknown[email] < 0

    def _policy(self, project: str, what: str, body: Any) -> tuple[int, Any]:
        policy = self.policies.setdefault(project, {"version": 1, "etag": "0", "bindings": []})
        if what == "get":
            whole = (body or {}).get("options", {}).get("requestedPolicyVersion") == 3
            return 200, policy if whole else {**policy, "bindings": [_unconditional(one) for one in policy["bindings"]]}
        wanted = body["policy"]
        if wanted.get("etag") != policy["etag"]:
            return 409, {"error": {"status": "ABORTED"}}
        if any(binding["role"] == "roles/mistyped" for binding in wanted["bindings"]):
            return 400, {"error": {"message": "Role roles/mistyped is not supported for this resource."}}
        members = [who for one in wanted["bindings"] for who in one["members"]]
        before = [who for one in policy["bindings"] for who in one["members"]]
        for email in {who.removeprefix("serviceAccount:") for who in members if who not in before}:
            if not self._known(email):
                return 400, {
                    "error": {"status": "INVALID_ARGUMENT", "message": f"Service account {email} does not exist."}
                }
        self.policies[project] = {**wanted, "etag": str(int(policy["etag"]) + 1)}
        return 200, self.policies[project]

    def _account(self, method: str, found: re.Match[str], query: dict[str, list[str]], body: Any) -> tuple[int, Any]:
        project, email, key_id, upload = found.groups()
        name = f"projects/{project}/serviceAccounts/{email}"
        if (upload and not self._known(email)) or email not in self.accounts:
            return 404, {"error": {"status": "NOT_FOUND"}}
        keys = self.accounts[email]
        if upload:
            uploaded = x509.load_pem_x509_certificate(base64.b64decode(body["publicKeyData"]))
            if len(keys) >= 10:
                return 400, {"error": {"status": "FAILED_PRECONDITION"}}
            made = secrets.token_hex(20)
            keys[made], self.certificates[made] = _public(uploaded.public_key()), body["publicKeyData"]
            return 200, {"name": f"{name}/keys/{made}", "keyOrigin": "USER_PROVIDED"}
        if "/keys" not in found[0] and method == "GET":
            return 200, {"name": name, "email": email, "uniqueId": UNIQUE_ID}
        if "/keys" not in found[0]:
            del self.accounts[email]
            member = f"serviceAccount:{email}"
            for one in (one for policy in self.policies.values() for one in policy["bindings"]):
                one["members"] = [f"deleted:{who}?uid=1234" if who == member else who for who in one["members"]]
            return 200, {}
        if self.stale_keys:
            self.stale_keys, keys = self.stale_keys - 1, {}
        if key_id is None:
            assert query == {"keyTypes": ["USER_MANAGED"]}
            return 200, {"keys": [{"name": f"{name}/keys/{one}"} for one in keys]}
        if key_id not in keys:
            return 404, {"error": {"status": "NOT_FOUND"}}
        if method == "DELETE":
            del keys[key_id]
            return 200, {}
        data = (
            {"publicKeyData": self.certificates[key_id]} if query == {"publicKeyType": ["TYPE_X509_PEM_FILE"]} else {}
        )
        return 200, {"name": f"{name}/keys/{key_id}", **data}


@contextmanager
def google_cloud() -> Iterator[GoogleCloud]:
    """Run a server that has the engine's service account and its first key."""
    cloud = GoogleCloud(
        accounts={ENGINE: {"first": _public(load_pem_private_key(one_key().encode(), None).public_key())}}
    )
    now = datetime.now(UTC)
    cloud.certificates["first"] = base64.b64encode(certificate(one_key(), now, now).public_bytes(Encoding.PEM)).decode()

    class Handler(BaseHTTPRequestHandler):
        def _serve(self) -> None:
            parts = urlsplit(self.path)
            text = self.rfile.read(int(self.headers.get("Content-Length") or 0)).decode()
            form = self.headers.get("Content-Type") == "application/x-www-form-urlencoded"
            body = parse_qs(text) if form else json.loads(text or "null")
            token = (self.headers.get("Authorization") or "").removeprefix("Bearer ")
            with cloud.lock:
                path = parts.path.replace("%40", "@")
                status, found = cloud.answer(self.command, path, parse_qs(parts.query), body, token)
            answer = json.dumps(found).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(answer)))
            self.end_headers()
            self.wfile.write(answer)

        do_GET = do_POST = do_DELETE = _serve  # noqa: N815

        def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
            """Log nothing."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        cloud.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        try:
            yield cloud
        finally:
            server.shutdown()
            thread.join()
