"""The client for Google Cloud's REST APIs: IAM, resource policies and OAuth.

Every call blocks, checks its deadline immediately before sending, and raises NothingDone if it certainly had no effect.
"""

import re
import secrets
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Container, Mapping
from datetime import datetime
from functools import partial
from typing import Any
from urllib.parse import urlencode

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.core.plugin.helpers.http_json import JsonResponse, RequestRejected, Server, quoted
from holdfast.core.plugin.helpers.provider_errors import describe_error
from holdfast.core.plugin.side_effects import Deadline, NothingDone, attempt_all, in_order
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.keys import (
    JSON_FILE,
    NODE_IDENTITY,
    Credentials,
    certificate_fingerprint,
    grant,
    is_rsa_key,
    project_of,
)
from holdfast.engines.gcp.resources import PolicyEndpoint, policy_endpoint
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Rejected, Unavailable

DEFAULT_SCOPES = ("https://www.googleapis.com/auth/cloud-platform",)
"""The scope that the engine itself needs, and that tokens have by default."""

ENDPOINT = "https://{service}.googleapis.com"

_NAME = "Google Cloud"
_CONFLICT_ATTEMPTS = 5
_ATTEMPTS, _PAUSE_S = 11, 1.0
"""How often a request about a new account or key is sent, and the delay in seconds between the attempts."""


class UnknownAccount(FailedPrecondition):
    """Google does not find a service account, which may mean that a new account has not propagated yet."""

    def __init__(self, status: int) -> None:
        super().__init__(
            f"Google Cloud does not find the service account (HTTP status {status}): check that it exists; a new"
            " account can take a minute or more to propagate"
        )


class UploadForbidden(FailedPrecondition):
    """An organization policy forbids uploading keys."""


class PolicyContended(Unavailable):
    """Other clients have changed an IAM policy between each read and write."""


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
        server = Server(_NAME, credentials.token_uri, quotes_reasons=True)
        response = server.ask("POST", "", body, until=until, content_type="application/x-www-form-urlencoded").data
        if not isinstance(response, dict) or not isinstance(response.get("access_token"), str):
            raise Rejected("Google Cloud returned no access token: check token_uri in the credentials")
        return response

    def token_of(
        self, credentials: Credentials, scopes: tuple[str, ...], now: datetime, until: Deadline
    ) -> Mapping[str, Any]:
        """Get an access token, retrying in case the key was just created and has not propagated yet."""
        return _retry_until_propagated(until, partial(self.access_token, credentials, scopes, now, until), (400, 404))

    def impersonated(
        self, api_context: ApiContext, email: str, scopes: tuple[str, ...], ttl_s: int, until: Deadline
    ) -> Mapping[str, Any]:
        """Request a token for an impersonated account. The response has `accessToken` and `expireTime`."""
        path = f"/v1/projects/-/serviceAccounts{quoted(email)}:generateAccessToken"
        body = {"scope": list(scopes), "lifetime": f"{ttl_s}s"}
        response: Mapping[str, Any] = self._service(api_context, "iamcredentials", until)("POST", path, body).data
        return response

    def make_account(
        self, api_context: ApiContext, project: str, account_id: str, display_name: str, until: Deadline
    ) -> None:
        """Create a service account with the given id and display name."""
        body = {"accountId": account_id, "serviceAccount": {"displayName": display_name[:100]}}
        self._service(api_context, "iam", until)("POST", f"/v1/projects{quoted(project)}/serviceAccounts", body)

    def remove_account(self, api_context: ApiContext, email: str, until: Deadline) -> bool:
        """Delete a service account and all its keys, and return whether it was found."""
        return self._service(api_context, "iam", until)("DELETE", _account_path(email), taken=(404,)).status != 404

    def client_id(self, api_context: ApiContext, email: str, until: Deadline) -> str:
        """Return a service account's unique id, or its email address if the engine may not read the account."""
        request = self._service(api_context, "iam", until)
        response = request("GET", _account_path(email), taken=(403, 404))
        return str(response.data["uniqueId"]) if response.status == 200 else email

    def bind(
        self, api_context: ApiContext, email: str, roles: bindings.Bindings, until: Deadline, *, given: bool = True
    ) -> None:
        """Grant IAM roles to a service account, or revoke them if `given` is false."""
        member = f"serviceAccount:{email}"
        steps = []
        for resource, names in roles.items():
            endpoint = policy_endpoint(resource)
            assert endpoint is not None, "see `bindings.read`"
            steps.append(partial(self._bind, api_context, endpoint, member, names, until, given))
        if given:
            in_order(*(partial(_retry_until_propagated, until, step) for step in steps))
        else:
            attempt_all(steps)

    def granted_roles(self, api_context: ApiContext, email: str, resource: str, until: Deadline) -> list[str]:
        """Return the roles that a service account has on a resource, without a condition."""
        endpoint = policy_endpoint(resource)
        assert endpoint is not None, "see `bindings.read`"
        response = self._service(api_context, endpoint.service, until)(*endpoint.read)
        policy = endpoint.decode(response.data)
        member = f"serviceAccount:{email}".lower()
        return [
            binding["role"]
            for binding in policy.get("bindings") or ()
            if not binding.get("condition") and member in map(str.lower, binding.get("members") or ())
        ]

    def _bind(
        self,
        api_context: ApiContext,
        endpoint: PolicyEndpoint,
        member: str,
        names: list[str],
        until: Deadline,
        given: bool,  # noqa: FBT001
    ) -> None:
        request = self._service(api_context, endpoint.service, until)
        for conflicts in range(_CONFLICT_ATTEMPTS):
            if conflicts and not _back_off(conflicts, until):
                break
            response = request(*endpoint.read, taken=() if given else (404,))
            original = endpoint.decode(response.data)
            policy = bindings.update_policy(original, member, names, given=given)
            if policy is None or response.status == 404:
                return
            method, path = endpoint.write
            response = request(
                method, path, endpoint.encode(policy), headers=endpoint.preconditions(policy), taken=(400, 409, 412)
            )
            if response.status == 200:
                return
            if response.status == 400 and not _has_lost_member(request, endpoint, original):
                raise NothingDone(_policy_error(response.data, member))
        raise NothingDone(PolicyContended("the IAM policy of a resource keeps changing concurrently: retry"))

    def add_key(self, api_context: ApiContext, email: str, certificate: x509.Certificate, until: Deadline) -> str:
        """Upload a public key to a service account and return the key id."""
        data = b64encode(certificate.public_bytes(Encoding.PEM)).decode()
        key = self._post_key(api_context, f"{_account_path(email)}/keys:upload", {"publicKeyData": data}, until)
        return _key_id(key)

    def create_key(
        self, api_context: ApiContext, email: str, algorithm: str, until: Deadline
    ) -> tuple[Credentials, str | None]:
        """Let Google create a key. Return it, and when it expires."""
        body = {"keyAlgorithm": algorithm, "privateKeyType": JSON_FILE}
        key = self._post_key(api_context, f"{_account_path(email)}/keys", body, until)
        try:
            credentials = msgspec.json.decode(b64decode(key["privateKeyData"]), type=Credentials)
        except KeyError, TypeError, ValueError, msgspec.DecodeError:
            credentials = None
        if credentials is None or not is_rsa_key(credentials.private_key):
            raise Rejected("Google Cloud returned no usable key: check endpoint in config")
        return msgspec.structs.replace(credentials, private_key_id=_key_id(key)), key.get("validBeforeTime")

    def _post_key(self, api_context: ApiContext, path: str, body: Mapping[str, str], until: Deadline) -> Any:
        request = self._service(api_context, "iam", until)

        def send() -> Any:
            response = request("POST", path, body, taken=(400, 404))
            if response.status == 404:
                raise NothingDone(UnknownAccount(404))
            if response.status == 400:
                raise NothingDone(_key_error(response.data))
            return response.data

        return _retry_until_propagated(until, send)

    def created_keys(self, api_context: ApiContext, email: str, until: Deadline) -> Mapping[str, float]:
        """Return the Unix time at which Google created each of an account's downloadable keys, by key id."""
        request = self._service(api_context, "iam", until)
        listing = request("GET", f"{_account_path(email)}/keys?keyTypes=USER_MANAGED", taken=(404,)).data or {}
        return {
            _key_id(key): datetime.fromisoformat(key["validAfterTime"]).timestamp()
            for key in listing.get("keys") or ()
            if key.get("keyOrigin") == "GOOGLE_PROVIDED"
        }

    def remove_key(self, api_context: ApiContext, email: str, public: str, key_id: str, until: Deadline) -> bool:
        """Delete a service account's key, and return whether it was found.

        Without `key_id`, the key is looked for by its fingerprint `public` in the list of keys, which may be stale.
        """
        request, keys = self._service(api_context, "iam", until), f"{_account_path(email)}/keys"
        if key_id:
            return request("DELETE", keys + quoted(key_id), taken=(404,)).status != 404
        found = False
        listing = request("GET", f"{keys}?keyTypes=USER_MANAGED", taken=(404,)).data or {}
        for entry in listing.get("keys") or ():
            path = keys + quoted(str(entry["name"]).rpartition("/")[2])
            key = request("GET", f"{path}?publicKeyType=TYPE_X509_PEM_FILE", taken=(404,)).data or {}
            if certificate_fingerprint(b64decode(key.get("publicKeyData", ""))) == public:
                found |= request("DELETE", path, taken=(404,)).status != 404
        return found

    def _service(self, api_context: ApiContext, service: str, until: Deadline) -> Callable[..., JsonResponse]:
        """Return a function that sends requests to a service, authenticated with the engine's access token."""
        if api_context.credentials == NODE_IDENTITY:
            token = _node_token(api_context.now)
        else:
            token = self.access_token(api_context.credentials, DEFAULT_SCOPES, api_context.now, until)["access_token"]
        server = Server(
            _NAME,
            api_context.endpoint.replace("{service}", service),
            headers={"Authorization": f"Bearer {token}"},
            quotes_reasons=True,
        )
        return partial(server.ask, until=until)


def _has_lost_member(request: Callable[..., JsonResponse], endpoint: PolicyEndpoint, policy: Mapping[str, Any]) -> bool:
    """Return whether a member has left a policy since it was read, or False if it cannot be read again.

    Deleting an account renames it in every policy. A write with the old name can get status 400 instead of a conflict.
    """
    try:
        current = endpoint.decode(request(*endpoint.read).data)
    except NothingDone, HoldfastError:
        return False
    return bool(_members(policy) - _members(current))


def _members(policy: Mapping[str, Any]) -> set[str]:
    return {member for binding in policy.get("bindings") or () for member in binding.get("members") or ()}


def _back_off(conflicts: int, until: Deadline) -> bool:
    """Wait exponentially longer, with jitter. Return False instead if no time would be left for another write."""
    pause_s = _PAUSE_S * (1 << conflicts) / 8 * secrets.SystemRandom().uniform(0.5, 1)
    if until.remaining_s() < pause_s + 2 * _PAUSE_S:
        return False
    time.sleep(pause_s)
    return True


def _node_token(now: datetime) -> str:
    try:
        return node_identity.google_token(DEFAULT_SCOPES, int(now.timestamp()))
    except Unavailable as error:  # most often the engine is simply not configured yet
        raise NothingDone(FailedPrecondition(error.message)) from None


def _account_path(email: str) -> str:
    """Return a service account's API path. It names the project, or Google would not report a deleted account as
    missing.
    """
    return f"/v1/projects{quoted(project_of(email) or '-')}/serviceAccounts{quoted(email)}"


def _key_id(key: Mapping[str, Any]) -> str:
    return str(key["name"]).rpartition("/")[2]


def _key_error(body: Any) -> FailedPrecondition:
    """Classify status 400 for a new key. Only the text or the constraint's name shows that uploads are forbidden."""
    problem = f"Google Cloud rejected the new key ({describe_error(400, body)})"
    if re.search(r"(?i)key ?upload", str(body)):
        return UploadForbidden(problem)
    return FailedPrecondition(f"{problem}: check the organization's policies, and the limit of ten keys per account")


def _policy_error(body: Any, member: str) -> FailedPrecondition:
    """Classify status 400 of a policy write, which Google returns for an unknown account and for an invalid role."""
    error = body.get("error") if isinstance(body, dict) else None
    message = str(error.get("message", "")) if isinstance(error, dict) else ""
    if not message or member.partition(":")[2] in message:
        return UnknownAccount(400)
    return FailedPrecondition(
        f"Google Cloud rejected the IAM policy ({describe_error(400, body)}): check the roles in bindings"
    )


def _retry_until_propagated[T](until: Deadline, send: Callable[[], T], statuses: Container[int] = ()) -> T:
    """Call `send`, and retry while the deadline allows if it fails with UnknownAccount or one of the statuses."""
    for _ in range(_ATTEMPTS - 1):
        try:
            return send()
        except NothingDone as failure:
            has_status = isinstance(failure, RequestRejected) and failure.status in statuses
            if not (has_status or isinstance(failure.error, UnknownAccount)) or until.remaining_s() < 2 * _PAUSE_S:
                raise
            time.sleep(_PAUSE_S)
    return send()
