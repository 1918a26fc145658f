"""Sends an application's requests, and reduces each response to what must be equal when it is repeated."""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

import jwt
import requests
from cryptography import x509
from cryptography.hazmat.primitives.serialization import SSHCertificate, load_ssh_public_identity
from support.vault.vault_snapshots import Api

_REPEATABLE = ("data", "value", "keys", "plaintext", "hmac", "valid", "key_version", "ca_chain", "policies", "meta")
_AUTH_FIELDS = ("policies", "token_policies", "entity_id", "token_type", "renewable")


class Request(NamedTuple):
    method: str
    path: str
    body: Any = None


class Sent(NamedTuple):
    """Identifies a request in every repetition of the traffic."""

    application: str
    position: int
    method: str
    path: str


Results = dict[Sent, dict[str, Any]]


@dataclass
class Application:
    """A client with a role and a policy of its own name."""

    name: str
    role: str
    """The path of its role or user."""
    login: Request | None
    """None if it keeps its first token."""
    auth: dict[str, Any]
    """The result of its first login."""
    requests: list[Request] = field(default_factory=list)

    def run(self, api: Api) -> Results:
        """Log in if the application does so, and send its requests."""
        token = "" if self.login else self.auth["client_token"]
        results = {}
        for position, request in enumerate(filter(None, (self.login, *self.requests))):
            response = api.request(*request, token=token)
            results[Sent(self.name, position, request.method, request.path)] = summarize(response)
            if request is self.login and response.ok:
                token = response.json()["auth"]["client_token"]
        return results


def summarize(response: requests.Response) -> dict[str, Any]:
    """Return the status, the repeatable data, and the properties of a new credential."""
    result: dict[str, Any] = {"status": response.status_code}
    if not (response.ok and response.content):
        return result
    body = response.json()
    data = body.get("data") or {}
    result |= {name: data[name] for name in _REPEATABLE if data.get(name)}
    result["lease"] = _hours(body["lease_duration"]), body["renewable"]
    result["batch"] = [bool(item.get("error")) for item in data.get("batch_results", ())]
    if auth := body.get("auth"):
        result["auth"] = {name: auth[name] or None for name in _AUTH_FIELDS}
        result["lifetime"] = _hours(auth["lease_duration"])
    if "certificate" in data:
        leaf = x509.load_pem_x509_certificate(data["certificate"].encode())
        result["names"] = leaf.subject.rfc4514_string(), leaf.issuer.rfc4514_string()
        result["extensions"] = {one for one in leaf.extensions if not isinstance(one.value, x509.SubjectKeyIdentifier)}
        result["lifetime"] = _hours((leaf.not_valid_after_utc - leaf.not_valid_before_utc).total_seconds())
    if "signed_key" in data:
        signed = load_ssh_public_identity(data["signed_key"].strip().encode())
        assert isinstance(signed, SSHCertificate)
        result["names"] = signed.valid_principals, signed.extensions
        result["lifetime"] = _hours(signed.valid_before - signed.valid_after)
    if "token" in data:
        claims = jwt.decode(data["token"], options={"verify_signature": False})
        result["lifetime"] = _hours(claims.pop("exp") - claims.pop("iat"))
        result["claims"] = claims
    return result


def _hours(seconds: float) -> int:
    """Every generated TTL is a whole number of hours, so rounding hides only the time that the test takes."""
    return round(seconds / 3600)
