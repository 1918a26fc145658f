"""Authenticates, validates, impairs and dispatches the requests to the mock of Google Cloud."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from support.fakes.google_cloud import accounts, identities, policies
from support.fakes.google_cloud.discovery import Call, InvalidRequest, parse_call
from support.fakes.google_cloud.keys import certificate_pem, load_key
from support.fakes.google_cloud.state import ZONE, GoogleError, State
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.samples.gcp import ENGINE, credentials, one_key

_HANDLERS = accounts.HANDLERS | identities.HANDLERS | policies.HANDLERS
"""By the end of a method's ID."""


@dataclass(kw_only=True)
class GoogleCloud(State):
    """Serves each API below `/SERVICE`. A method is named by its ID, such as `iam.projects.serviceAccounts.get`."""

    outage: str = ""
    """The paths that begin with this get status 503."""
    errors: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    """The statuses of each method's next calls. Throttling is 429."""
    failing: dict[str, int] = field(default_factory=dict)
    """The status of all calls of a method."""
    lost_responses: Counter[str] = field(default_factory=Counter)
    """How many of a method's next calls take effect, and then get status 503. Source: code.proto, UNAVAILABLE."""
    forbidden_projects: set[str] = field(default_factory=set)
    calls: Counter[str] = field(default_factory=Counter)
    """By method, or by path for published keys."""
    violations: list[str] = field(default_factory=list)
    """The requests that the API models do not allow, or that the mock does not implement."""

    def config(self) -> dict[str, Any]:
        """Return the engine's configuration."""
        return {
            "credentials": credentials(token_uri=f"{self.url}/token", private_key_id="first"),
            "endpoint": f"{self.url}/{{service}}",
        }

    def login_config(self) -> dict[str, Any]:
        """Return the auth method's configuration."""
        services = {"api": "www", "iam": "iam", "compute": "compute", "crm": "cloudresourcemanager"}
        endpoints = {name: f"{self.url}/{service}" for name, service in services.items()}
        return {"credentials": self.config()["credentials"], "custom_endpoint": endpoints}

    def identity_token(self, email: str, audience: str, instance: str = "", **overrides: Any) -> str:
        """Return a JWT as the metadata server issues it. Source: Compute Engine's page "Verify VM identity"."""
        claims = {
            "iss": "https://accounts.google.com",
            "aud": audience,
            "sub": self.unique_id(email),
            "email": email,
            "email_verified": True,
            "exp": int(self.clock()) + 3500,
        }
        if instance:
            machine = {
                "instance_id": self.instances[instance]["id"],
                "instance_name": instance,
                "instance_creation_timestamp": 1_700_000_000,
                "project_id": self.instances[instance]["zone"].split("/")[-3],
                "project_number": 1,
                "zone": ZONE,
            }
            claims["google"] = {"compute_engine": machine}
        return identities.sign(self, "google", claims | overrides)

    def self_signed_token(self, email: str, audience: str, **overrides: Any) -> str:
        """Return a JWT that is signed with an account's own key. Source: discovery, serviceAccounts.signJwt."""
        return identities.sign(self, "account", {"sub": email, "aud": audience, **overrides})

    def serve(self, request: ReceivedRequest) -> tuple[int, bytes]:
        """Handle an HTTP request, which may also be addressed to one of Google's own host names."""
        url = urlsplit(request.path)
        path = unquote(url.path)
        service, _, domain = request.headers["Host"].partition(".")
        if domain == "googleapis.com" and service != "oauth2":
            path = f"/{service}{path}"
        body = parse_qs(request.body.decode()) if path == "/token" else json.loads(request.body or "null")
        if etag := request.headers.get("If-Match"):
            body["etag"] = etag
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        with self.lock:
            status, response = self.answer(request.method, path, parse_qs(url.query), body, token)
            return status, json.dumps(response).encode()

    def answer(self, method: str, path: str, query: dict[str, list[str]], body: Any, token: str) -> tuple[int, Any]:
        """Return the status and the JSON body for a request."""
        try:
            if self.outage and path.startswith(self.outage):
                raise GoogleError(503, "The service is currently unavailable.")
            if path == "/token":
                return identities.exchange_assertion(self, body)
            if path.startswith("/www/"):
                self.calls[path] += 1
                return 200, identities.publish_keys(self, path)
            if self.who(token) is None:
                raise GoogleError(401, "Request had invalid authentication credentials.")
            return 200, self._dispatch(parse_call(method, path, query, body))
        except InvalidRequest as error:
            self.violations.append(f"{method} {path}: {error}")
            return 400, GoogleError(400, str(error)).body
        except GoogleError as error:
            return error.code, error.body

    def _dispatch(self, call: Call) -> Any:
        name = call.method_id
        self.calls[name] += 1
        if status := self.errors[name].pop(0) if self.errors[name] else self.failing.get(name):
            raise GoogleError(status, f"The call of {name} failed.")
        if self._find_project(call) in self.forbidden_projects:
            raise GoogleError(403, "Permission denied on the resource, or it may not exist.")
        handler = next((handler for suffix, handler in _HANDLERS.items() if name.endswith(f".{suffix}")), None)
        if handler is None:
            raise InvalidRequest(f"the mock does not implement {name}")
        response = handler(self, call)
        if self.lost_responses[name]:
            self.lost_responses[name] -= 1
            raise GoogleError(503, "The service is currently unavailable.")
        return response

    def _find_project(self, call: Call) -> str:
        match call.resource.split("/"):
            case ["projects", "-", "serviceAccounts", name, *_]:
                return self.describe_account(self.find_account(name) or name)["projectId"]
            case ["projects", project, *_]:
                return project
        return ""


@contextmanager
def google_cloud(port: int = 0) -> Iterator[GoogleCloud]:
    """Run a server that has the engine's service account and its first key. Fails after an invalid request."""
    cloud = GoogleCloud()
    cloud.add_account(ENGINE)
    accounts.store_key(cloud, ENGINE, "first", certificate_pem(load_key(one_key())))
    cloud.details["first"]["validAfterTime"] = "2020-01-01T00:00:00Z"
    with stub_http_server(cloud.serve, "application/json", clock=lambda: cloud.clock(), port=port) as cloud.url:
        yield cloud
    assert not cloud.violations, cloud.violations
