"""The client for Google Cloud's REST APIs: IAM, resource policies and OAuth.

Every call blocks, checks its deadline immediately before sending, and raises NothingDone if it certainly had no effect.
"""

from __future__ import annotations

import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial
from typing import Any, TypeVar
from urllib.parse import urlencode

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.plugin.acting import Deadline, NothingDone, in_order
from holdfast.core.plugin.helpers.http_json import JsonResponse, RequestRejected, Server, quoted
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.keys import Credentials, fingerprint, grant, project_of
from holdfast.proto.errors import Unavailable

DEFAULT_SCOPES = ("https://www.googleapis.com/auth/cloud-platform",)
"""The scope that the engine itself needs, and that tokens have by default."""

ENDPOINT = "https://{service}.googleapis.com"

_NAME = "Google Cloud"
_ATTEMPTS, _PAUSE_S = 5, 1.0
"""The number of attempts and the delay between them. A new service account takes several seconds to propagate."""

T = TypeVar("T")


class ApiContext(msgspec.Struct, frozen=True, kw_only=True):
    """The credentials and endpoint of a call. `endpoint` contains {service}; `now` is when the operation began."""

    credentials: Credentials
    endpoint: str = ENDPOINT
    now: datetime

    def __repr__(self) -> str:
        return "<ApiContext>"


class GoogleClient:
    """The Google Cloud operations that the engine uses."""

    def access_token(
        self, credentials: Credentials, scopes: tuple[str, ...], now: datetime, until: Deadline
    ) -> Mapping[str, Any]:
        """Request an OAuth token for the credentials. The response has `access_token` and `expires_in` (seconds)."""
        body = urlencode(grant(credentials, scopes, now))
        server = Server(_NAME, credentials.token_uri)
        response = server.ask("POST", "", body, until=until, content_type="application/x-www-form-urlencoded").data
        if not isinstance(response, dict) or not isinstance(response.get("access_token"), str):
            raise Unavailable("Google Cloud returned no access token: check token_uri in the credentials")
        return response

    def token_of(
        self, credentials: Credentials, scopes: tuple[str, ...], now: datetime, until: Deadline
    ) -> Mapping[str, Any]:
        """Like `access_token`, but retry in case the key was just created and has not propagated yet."""
        return _retry_until_propagated(until, partial(self.access_token, credentials, scopes, now, until))

    def impersonated(
        self, api_context: ApiContext, email: str, scopes: tuple[str, ...], ttl_s: int, until: Deadline
    ) -> Mapping[str, Any]:
        """Request a token for an impersonated account. The response has `accessToken` and `expireTime`."""
        path = f"/v1/projects/-/serviceAccounts{quoted(email)}:generateAccessToken"
        body = {"scope": list(scopes), "lifetime": f"{ttl_s}s"}
        response: Mapping[str, Any] = self._service(api_context, "iamcredentials", until)("POST", path, body).data
        return response

    def make_account(self, api_context: ApiContext, project: str, account_id: str, shown: str, until: Deadline) -> None:
        """Create a service account with the given id and display name."""
        body = {"accountId": account_id, "serviceAccount": {"displayName": shown[:100]}}
        self._service(api_context, "iam", until)("POST", f"/v1/projects{quoted(project)}/serviceAccounts", body)

    def remove_account(self, api_context: ApiContext, email: str, until: Deadline) -> None:
        """Delete a service account and all its keys, if it exists."""
        self._service(api_context, "iam", until)("DELETE", _account_path(email), taken=(404,))

    def bind(
        self, api_context: ApiContext, email: str, roles: bindings.Bindings, until: Deadline, *, given: bool = True
    ) -> None:
        """Grant IAM roles to a service account, or revoke them if `given` is false."""
        member = f"serviceAccount:{email}"
        steps = []
        for resource, names in roles.items():
            endpoint = bindings.policy_endpoint(resource)
            assert endpoint is not None, "see `bindings.read`"
            steps.append(partial(self._bind, api_context, endpoint, member, names, until, given))
        in_order(*(partial(_retry_until_propagated, until, step) for step in steps))

    def _bind(
        self,
        api_context: ApiContext,
        endpoint: bindings.PolicyEndpoint,
        member: str,
        names: list[str],
        until: Deadline,
        given: bool,  # noqa: FBT001
    ) -> None:
        request = self._service(api_context, endpoint.service, until)
        for _ in range(_ATTEMPTS):
            response = request(*endpoint.read, taken=() if given else (404,))
            policy = bindings.update_policy(response.data or {}, member, names, given=given)
            if policy is None or response.status == 404:
                return
            method, path = endpoint.write
            if (
                request(method, path, {"policy": policy} if endpoint.wrapped else policy, taken=(409, 412)).status
                == 200
            ):
                return
        raise NothingDone(Unavailable("the IAM policy of a resource keeps changing concurrently: retry"))

    def add_key(self, api_context: ApiContext, email: str, certificate: x509.Certificate, until: Deadline) -> str:
        """Upload a public key to a service account and return the key id."""
        data = b64encode(certificate.public_bytes(Encoding.PEM)).decode()
        request = self._service(api_context, "iam", until)
        added = _retry_until_propagated(
            until, partial(request, "POST", f"{_account_path(email)}/keys:upload", {"publicKeyData": data})
        )
        return str(added.data["name"]).rpartition("/")[2]

    def remove_key(self, api_context: ApiContext, email: str, public: str, until: Deadline) -> None:
        """Delete the service account's key whose fingerprint is `public`, if it exists."""
        request = self._service(api_context, "iam", until)
        listing = request("GET", f"{_account_path(email)}/keys?keyTypes=USER_MANAGED", taken=(404,)).data or {}
        for entry in listing.get("keys") or ():
            path = f"{_account_path(email)}/keys{quoted(str(entry['name']).rpartition('/')[2])}"
            key = request("GET", f"{path}?publicKeyType=TYPE_RAW_PUBLIC_KEY", taken=(404,)).data or {}
            if key.get("publicKeyData") and fingerprint(b64decode(key["publicKeyData"]).decode()) == public:
                request("DELETE", path, taken=(404,))

    def _service(self, api_context: ApiContext, service: str, until: Deadline) -> Callable[..., JsonResponse]:
        """Return a function that sends requests to a service, authenticated with the engine's access token."""
        token = self.access_token(api_context.credentials, DEFAULT_SCOPES, api_context.now, until)["access_token"]
        server = Server(
            _NAME, api_context.endpoint.replace("{service}", service), headers={"Authorization": f"Bearer {token}"}
        )
        return partial(server.ask, until=until)


def _account_path(email: str) -> str:
    """Return a service account's API path. It names the project, or Google would not report a deleted account as
    missing.
    """
    return f"/v1/projects{quoted(project_of(email) or '-')}/serviceAccounts{quoted(email)}"


def _retry_until_propagated(until: Deadline, ask: Callable[[], T]) -> T:
    """Call `ask`, retrying on status 400 or 404, which may mean that a new account has not propagated yet."""
    for _ in range(_ATTEMPTS - 1):
        try:
            return ask()
        except RequestRejected as error:
            if error.status not in (400, 404) or until.remaining_s() < 2 * _PAUSE_S:
                raise
            time.sleep(_PAUSE_S)
    return ask()
