"""What the engine asks of Google Cloud, by its REST APIs: IAM, the policies of resources, and OAuth.

Every function blocks, asks its deadline right before anything is sent, and raises NothingDone where surely nothing was
done.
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

EVERYTHING = ("https://www.googleapis.com/auth/cloud-platform",)
"""The scope that the engine itself needs, and that tokens have by default."""

ENDPOINT = "https://{service}.googleapis.com"

_NAME = "Google Cloud"
_ATTEMPTS, _PAUSE_S = 5, 1.0
"""How often is tried what Google refuses at first: it takes some seconds to know an account everywhere."""

T = TypeVar("T")


class Asker(msgspec.Struct, frozen=True, kw_only=True):
    """Who asks, and where. endpoint: a URL with {service} in it. now: when this began."""

    credentials: Credentials
    endpoint: str = ENDPOINT
    now: datetime

    def __repr__(self) -> str:
        return "<Asker>"


class Google:
    """Google Cloud, as a configuration says."""

    def access_token(
        self, credentials: Credentials, scopes: tuple[str, ...], now: datetime, until: Deadline
    ) -> Mapping[str, Any]:
        """A token of who has these credentials: `access_token`, and in how many seconds it `expires_in`."""
        sent = urlencode(grant(credentials, scopes, now))
        server = Server(_NAME, credentials.token_uri)
        found = server.ask("POST", "", sent, until=until, content_type="application/x-www-form-urlencoded").data
        if not isinstance(found, dict) or not isinstance(found.get("access_token"), str):
            raise Unavailable("Google Cloud returned no access token: check token_uri in the credentials")
        return found

    def token_of(
        self, credentials: Credentials, scopes: tuple[str, ...], now: datetime, until: Deadline
    ) -> Mapping[str, Any]:
        """The same for an account whose key may have been made a moment ago."""
        return _patiently(until, partial(self.access_token, credentials, scopes, now, until))

    def impersonated(
        self, asker: Asker, email: str, scopes: tuple[str, ...], ttl_s: int, until: Deadline
    ) -> Mapping[str, Any]:
        """A token of another account: `accessToken` and `expireTime`."""
        path = f"/v1/projects/-/serviceAccounts{quoted(email)}:generateAccessToken"
        body = {"scope": list(scopes), "lifetime": f"{ttl_s}s"}
        found: Mapping[str, Any] = self._service(asker, "iamcredentials", until)("POST", path, body).data
        return found

    def make_account(self, asker: Asker, project: str, account_id: str, shown: str, until: Deadline) -> None:
        """A service account, named by an id of ours."""
        body = {"accountId": account_id, "serviceAccount": {"displayName": shown[:100]}}
        self._service(asker, "iam", until)("POST", f"/v1/projects{quoted(project)}/serviceAccounts", body)

    def remove_account(self, asker: Asker, email: str, until: Deadline) -> None:
        """Remove a service account with all its keys, if it is there."""
        self._service(asker, "iam", until)("DELETE", _account(email), taken=(404,))

    def bind(self, asker: Asker, email: str, roles: bindings.Bindings, until: Deadline, *, given: bool = True) -> None:
        """Let an account have some roles, or take them away."""
        member = f"serviceAccount:{email}"
        steps = []
        for resource, names in roles.items():
            place = bindings.place(resource)
            assert place is not None, "see `bindings.read`"
            steps.append(partial(self._bind, asker, place, member, names, until, given))
        in_order(*(partial(_patiently, until, step) for step in steps))

    def _bind(
        self,
        asker: Asker,
        place: bindings.PolicyPlace,
        member: str,
        names: list[str],
        until: Deadline,
        given: bool,  # noqa: FBT001
    ) -> None:
        ask = self._service(asker, place.service, until)
        for _ in range(_ATTEMPTS):
            found = ask(*place.read, taken=() if given else (404,))
            policy = bindings.changed(found.data or {}, member, names, given=given)
            if policy is None or found.status == 404:
                return
            method, path = place.write
            if ask(method, path, {"policy": policy} if place.wrapped else policy, taken=(409, 412)).status == 200:
                return
        raise NothingDone(Unavailable("the IAM policy of a resource keeps changing concurrently: retry"))

    def add_key(self, asker: Asker, email: str, certificate: x509.Certificate, until: Deadline) -> str:
        """Let an account have a key of ours: its id there."""
        data = b64encode(certificate.public_bytes(Encoding.PEM)).decode()
        ask = self._service(asker, "iam", until)
        added = _patiently(until, partial(ask, "POST", f"{_account(email)}/keys:upload", {"publicKeyData": data}))
        return str(added.data["name"]).rpartition("/")[2]

    def remove_key(self, asker: Asker, email: str, public: str, until: Deadline) -> None:
        """Remove a key of an account, if it is there. public: its fingerprint."""
        ask = self._service(asker, "iam", until)
        found = ask("GET", f"{_account(email)}/keys?keyTypes=USER_MANAGED", taken=(404,)).data or {}
        for one in found.get("keys") or ():
            path = f"{_account(email)}/keys{quoted(str(one['name']).rpartition('/')[2])}"
            key = ask("GET", f"{path}?publicKeyType=TYPE_RAW_PUBLIC_KEY", taken=(404,)).data or {}
            if key.get("publicKeyData") and fingerprint(b64decode(key["publicKeyData"]).decode()) == public:
                ask("DELETE", path, taken=(404,))

    def _service(self, asker: Asker, service: str, until: Deadline) -> Callable[..., JsonResponse]:
        """Asks a service with a token of the engine's."""
        token = self.access_token(asker.credentials, EVERYTHING, asker.now, until)["access_token"]
        server = Server(
            _NAME, asker.endpoint.replace("{service}", service), headers={"Authorization": f"Bearer {token}"}
        )
        return partial(server.ask, until=until)


def _account(email: str) -> str:
    """Google says who is gone only to those who name the project."""
    return f"/v1/projects{quoted(project_of(email) or '-')}/serviceAccounts{quoted(email)}"


def _patiently(until: Deadline, ask: Callable[[], T]) -> T:
    """Ask again for a while what is refused: it may be about an account that Google does not know everywhere yet."""
    for _ in range(_ATTEMPTS - 1):
        try:
            return ask()
        except RequestRejected as refused:
            if refused.status not in (400, 404) or until.remaining_s() < 2 * _PAUSE_S:
                raise
            time.sleep(_PAUSE_S)
    return ask()
