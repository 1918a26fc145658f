"""Conformance samples for the GCP engine, with an in-memory fake of Google Cloud."""

import json
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.gcp.bindings import Bindings
from holdfast.engines.gcp.client import ApiContext, GoogleClient
from holdfast.engines.gcp.keys import RSA_2048, Credentials, fingerprint, new_key
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

ENGINE = "engine@shop.iam.gserviceaccount.com"


class FakeGoogle(GoogleClient):
    """accounts: the key fingerprints, by email."""

    def __init__(self) -> None:
        self.accounts: dict[str, list[str]] = {"app@shop.iam.gserviceaccount.com": [], ENGINE: []}
        """A fingerprint for each upload. With `one_key`, they are all equal."""

    def access_token(
        self, credentials: Credentials, scopes: tuple[str, ...], now: datetime, until: Deadline
    ) -> Mapping[str, Any]:
        return {"access_token": f"of {credentials.client_email}", "expires_in": 3600}

    def impersonated(
        self, api_context: ApiContext, email: str, scopes: tuple[str, ...], ttl_s: int, until: Deadline
    ) -> Mapping[str, Any]:
        return {"accessToken": f"of {email}"}

    def make_account(
        self, api_context: ApiContext, project: str, account_id: str, display_name: str, until: Deadline
    ) -> None:
        self.accounts[f"{account_id}@{project}.iam.gserviceaccount.com"] = []

    def remove_account(self, api_context: ApiContext, email: str, until: Deadline) -> bool:
        return self.accounts.pop(email, None) is not None

    def client_id(self, api_context: ApiContext, email: str, until: Deadline) -> str:
        return "1234"

    def bind(
        self, api_context: ApiContext, email: str, roles: Bindings, until: Deadline, *, given: bool = True
    ) -> None:
        """Accept any binding."""

    def granted_roles(self, api_context: ApiContext, email: str, resource: str, until: Deadline) -> list[str]:
        return []

    def add_key(self, api_context: ApiContext, email: str, certificate: x509.Certificate, until: Deadline) -> str:
        if email not in self.accounts:
            raise NothingDone(FailedPrecondition("there is no such account"))
        public = certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        self.accounts[email].append(fingerprint(public))
        return fingerprint(public)[:40]

    def created_keys(self, api_context: ApiContext, email: str, until: Deadline) -> Mapping[str, float]:
        return {}

    def remove_key(self, api_context: ApiContext, email: str, public: str, key_id: str, until: Deadline) -> bool:
        found = public in self.accounts.get(email, ())
        if found:
            self.accounts[email].remove(public)
        return found


FAKE = FakeGoogle()


_cached_key = cache(new_key)


def one_key(algorithm: str = RSA_2048) -> str:
    """Return a fixed key, so that two runs can be compared."""
    return _cached_key(algorithm)


def credentials(email: str = ENGINE, **more: Any) -> str:
    """Return the credentials that Google issues for a new key."""
    return json.dumps(
        {"type": "service_account", "client_email": email, "private_key": one_key(), "project_id": "shop", **more}
    )


BINDINGS = 'resource "//cloudresourcemanager.googleapis.com/projects/shop" { roles = ["roles/viewer"] }'

_ROLESET = {"project": "shop", "bindings": BINDINGS}
_APP = "app@shop.iam.gserviceaccount.com"

GCP_ACCOUNTS = Conformance(
    lambda: GcpEngine(FAKE, one_key),
    [
        Sample("read", "config", rejected=NotFound),
        Sample("update", "config"),
        Sample("update", "config", {"credentials": '{"client_email": "x"}'}, rejected=InvalidArgument),
        Sample("update", "config", {"credentials": credentials(), "ttl": "1h", "max_ttl": "2h"}),
        Sample("update", "config", {"ttl": "1h", "max_ttl": "3h"}),
        Sample("read", "config", answers={"ttl": 3600, "max_ttl": 10_800, "service_account_email": ENGINE}),
        Sample("list", "roleset", rejected=NotFound),
        Sample("read", "roleset/ci", rejected=NotFound),
        Sample("update", "roleset/ci", {"project": "shop"}, rejected=InvalidArgument),
        Sample("update", "roleset/ci", {**_ROLESET, "bindings": 'resource "x" {}'}, rejected=InvalidArgument),
        Sample("update", "roleset/ci", _ROLESET),
        Sample("update", "roleset/keys", {**_ROLESET, "secret_type": "service_account_key"}),
        Sample("update", "roleset/ci", {"project": "other"}, rejected=InvalidArgument),
        Sample("update", "roleset/ci", {"bindings": BINDINGS.replace("viewer", "editor")}),
        Sample("read", "roleset/ci", answers={"project": "shop", "secret_type": "access_token"}),
        Sample("list", "roleset", answers={"keys": ["ci", "keys"]}),
        Sample("list", "rolesets", answers={"keys": ["ci", "keys"]}),
        Sample("read", "roleset/ci/token", answers={"token_ttl": 3600}),
        Sample("read", "token/ci", answers={"token_ttl": 3600}),
        Sample("read", "roleset/keys/token", rejected=FailedPrecondition),
        Sample("update", "roleset/keys/key", {"ttl": "30m"}, answers={"key_type": "TYPE_GOOGLE_CREDENTIALS_FILE"}),
        Sample("read", "key/keys", answers={"key_algorithm": "KEY_ALG_RSA_2048"}),
        Sample("read", "roleset/ci/key", rejected=FailedPrecondition),
        Sample("update", "roleset/ci/rotate"),
        Sample("update", "roleset/ci/rotate-key"),
        Sample("update", "roleset/keys/rotate-key", rejected=FailedPrecondition),
        Sample("list", "static-account", rejected=NotFound),
        Sample("update", "static-account/app", {"bindings": BINDINGS}, rejected=InvalidArgument),
        Sample("update", "static-account/none", {"service_account_email": "no@body"}, rejected=FailedPrecondition),
        Sample("update", "static-account/app", {"service_account_email": _APP}),
        Sample("read", "static-account/app", answers={"service_account_email": _APP}),
        Sample("list", "static-accounts", answers={"keys": ["app"]}),
        Sample("update", "static-account/app/token", answers={"token": f"of {_APP}"}),
        Sample("update", "static-account/app/key", rejected=FailedPrecondition),
        Sample("update", "static-account/app/rotate-key"),
        Sample("delete", "static-account/app"),
        Sample("list", "impersonated-account", rejected=NotFound),
        Sample("read", "impersonated-account/app", rejected=NotFound),
        Sample("update", "impersonated-account/app", rejected=InvalidArgument),
        Sample("update", "impersonated-account/app", {"service_account_email": _APP, "ttl": "20m"}),
        Sample("read", "impersonated-account/app", answers={"ttl": 1200}),
        Sample("list", "impersonated-accounts", answers={"keys": ["app"]}),
        Sample("read", "impersonated-account/app/token", answers={"token": f"of {_APP}", "token_ttl": 1200}),
        Sample("delete", "impersonated-account/app"),
        Sample("update", "config/rotate-root"),
        Sample("delete", "roleset/ci"),
    ],
    outside=lambda: {name: set(keys) for name, keys in FAKE.accounts.items()},
)
