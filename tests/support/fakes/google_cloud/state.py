"""What the mock of Google Cloud stores, and the changes that an administrator makes there."""

import copy
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

UNIQUE_ID = "100000000000000000001"
"""That of every account that a test puts directly into `accounts`."""

ZONE = "europe-west3-a"

_STATUSES = {
    400: "INVALID_ARGUMENT", 401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED", 404: "NOT_FOUND", 409: "ABORTED",
    412: "FAILED_PRECONDITION", 429: "RESOURCE_EXHAUSTED", 503: "UNAVAILABLE",
}  # fmt: skip


class GoogleError(Exception):
    """An error response. Source: google/rpc/code.proto in googleapis-common-protos."""

    def __init__(self, code: int, message: str, status: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.body = {"error": {"code": code, "message": message, "status": status or _STATUSES.get(code, "INTERNAL")}}


@dataclass(kw_only=True)
class State:
    """One organization."""

    url: str = ""
    clock: Callable[[], float] = time.time
    lock: threading.RLock = field(default_factory=threading.RLock)

    accounts: dict[str, dict[str, str]] = field(default_factory=dict)
    """The public keys of each service account, by their IDs."""
    disabled: set[str] = field(default_factory=set)
    details: dict[str, dict[str, str]] = field(default_factory=dict)
    """More fields of the accounts and keys, by email address or key ID."""
    certificates: dict[str, str] = field(default_factory=dict)
    policies: dict[str, dict[str, Any]] = field(default_factory=dict)
    """By project ID, or by another resource's relative name. That of a BigQuery dataset has `access`."""
    instances: dict[str, dict[str, Any]] = field(default_factory=dict)
    instance_groups: dict[str, list[str]] = field(default_factory=dict)
    """The names of the instances, by `ZONE/GROUP` or `REGION/GROUP`."""
    tokens: dict[str, tuple[str, float]] = field(default_factory=dict)
    """The account and the expiry of each access token."""
    allows_upload: bool = True
    key_lifetime_s: float = 0
    """Sets validBeforeTime of created keys. Source: the constraint iam.serviceAccountKeyExpiryHours."""

    delay_s: float = 0
    """How long a new account or key is not found. Source: vault-plugin-secrets-gcp#237."""
    visible_at: dict[str, float] = field(default_factory=dict)
    slow_to_know: int = 0
    """The same without a clock: how many grants or key creations for a new account are rejected."""
    unknown: dict[str, int] = field(default_factory=dict)
    slow_keys: int = 0
    """How many of the next token requests are rejected, as for a new key."""
    stale_keys: int = 0
    """How many of the next requests that read or delete keys find none."""
    conflicts: int = 0
    """How many of the next policy writes come just after another client's."""

    _numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def add_account(self, email: str, project: str = "") -> None:
        """Add an account with a new unique ID. project: by default, the one in its address."""
        self.accounts[email] = {}
        self.details[email] = {"uniqueId": str(int(UNIQUE_ID) + next(self._numbers))}
        if project:
            self.details[email]["projectId"] = project

    def delete_account(self, email: str) -> None:
        """Policies keep naming the account, with the prefix `deleted:`. Source: discovery, Binding.members."""
        member = f"serviceAccount:{email}"
        deleted = f"deleted:{member}?uid={self.unique_id(email)}"
        del self.accounts[email]
        self.disabled.discard(email)
        for policy in self.policies.values():
            for binding in policy.get("bindings") or ():
                binding["members"] = [deleted if other == member else other for other in binding["members"]]

    def describe_account(self, email: str) -> dict[str, Any]:
        fields = {"email": email, "uniqueId": UNIQUE_ID, "projectId": email.partition("@")[2].partition(".")[0]}
        fields |= self.details.get(email, {})
        fields["name"] = f"projects/{fields['projectId']}/serviceAccounts/{email}"
        return fields | ({"disabled": True} if email in self.disabled else {})

    def unique_id(self, email: str) -> str:
        return self.describe_account(email)["uniqueId"]

    def find_account(self, name: str) -> str | None:
        """Return the address of the visible account that has this address or unique ID."""
        matches = (email for email in self.accounts if name in (email, self.unique_id(email)))
        return next(filter(self.is_visible, matches), None)

    def is_visible(self, name: str) -> bool:
        return name not in self.visible_at or self.visible_at[name] <= self.clock()

    def start_propagation(self, name: str) -> None:
        if self.delay_s:
            self.visible_at[name] = self.clock() + self.delay_s

    def try_account(self, email: str) -> bool:
        """Count an attempt to use an account, and return whether it has propagated."""
        self.unknown[email] = self.unknown.get(email, 0) - 1
        return self.find_account(email) is not None and self.unknown[email] < 0

    def add_instance(self, name: str, project: str = "shop", labels: dict[str, str] | None = None) -> None:
        """Add a running instance. It has a new ID even if its name was used before."""
        zone = f"https://www.googleapis.com/compute/v1/projects/{project}/zones/{ZONE}"
        self.instances[name] = {
            "id": str(next(self._numbers)),
            "name": name,
            "status": "RUNNING",
            "creationTimestamp": "2023-11-14T22:13:20Z",
            "zone": zone,
            "selfLink": f"{zone}/instances/{name}",
            "labels": labels or {},
        }

    def who(self, token: str) -> str | None:
        """Return the account of an access token, unless the token has expired."""
        email, expires_at = self.tokens.get(token, (None, 0))
        return email if self.clock() < expires_at else None

    def grants(self) -> set[tuple[str, str, str]]:
        """Return the resource, role and member of every grant."""
        grants = set()
        for resource, policy in self.policies.items():
            for binding in policy.get("bindings") or ():
                grants |= {(resource, binding["role"], member) for member in binding["members"]}
            for entry in policy.get("access") or ():
                if member := entry.get("iamMember"):
                    grants.add((resource, entry["role"], member))
                elif email := entry.get("userByEmail"):
                    grants.add((resource, entry["role"], f"serviceAccount:{email}"))
        return grants

    def everything(self) -> dict[str, Any]:
        """Return the accounts and bindings, for comparisons."""
        with self.lock:
            bindings = {name: policy.get("bindings", []) for name, policy in self.policies.items()}
            return copy.deepcopy({"accounts": self.accounts, "policies": bindings})

    def timestamp(self, after_s: float = 0) -> str:
        return datetime.fromtimestamp(self.clock() + after_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
