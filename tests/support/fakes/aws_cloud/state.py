"""What the mock of AWS stores, and the changes that an administrator makes there."""

import math
import secrets
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime

ACCOUNT = "123456789012"
ENGINE_USER = "engine"


class AwsError(Exception):
    """An error response."""

    def __init__(self, code: str, message: str = "") -> None:
        super().__init__(message or code)
        self.code = code


@dataclass(kw_only=True)
class Principal:
    """A user or role."""

    name: str
    arn: str
    unique_id: str
    created_at: float
    visible_at: float = 0
    tags: list[dict[str, str]] = field(default_factory=list)
    attachments: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """By kind: `password`, or one of `iam.ATTACHMENTS`."""


@dataclass(kw_only=True)
class Key:
    """An access key of a user, or of a role's session."""

    owner: Principal
    created_at: float
    visible_at: float = 0
    expires_at: float = math.inf
    session: str = ""


def timestamp(moment: float) -> str:
    return datetime.fromtimestamp(moment, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def secret_of(key_id: str) -> str:
    return f"secret-{key_id[::-1].lower()}"


def _generate_id(prefix: str) -> str:
    """Source of the prefixes: IAM's page "IAM identifiers"."""
    return prefix + secrets.token_hex(8).upper()


@dataclass(kw_only=True)
class State:
    """One account."""

    clock: Callable[[], float] = time.time
    lock: threading.RLock = field(default_factory=threading.RLock)
    users: dict[str, Principal] = field(default_factory=dict)
    roles: dict[str, Principal] = field(default_factory=dict)
    keys: dict[str, Key] = field(default_factory=dict)
    delay_s: float = 0
    """How long a new user is not found, and a new key is rejected. Sources: vault#3115, and IAM's page "Troubleshoot
    IAM" on changes that are not immediately visible.
    """
    page_size: int = 100
    """IAM may return fewer items than were requested. Source: the model, MaxItems."""
    session_s_max: int = 3600
    """Every role's maximum session duration. Source of the default: the model, CreateRole."""

    def add_user(self, name: str, path: str = "/") -> Principal:
        arn = f"arn:aws:iam::{ACCOUNT}:user{path}{name}"
        self.users[name] = Principal(name=name, arn=arn, unique_id=_generate_id("AIDA"), created_at=self.clock())
        return self.users[name]

    def delete_user(self, name: str) -> None:
        """Delete a user with all its attachments, as the console does."""
        for key_id in self.users.pop(name).attachments["keys"]:
            self.keys.pop(key_id, None)

    def add_role(self, name: str, path: str = "/") -> Principal:
        arn = f"arn:aws:iam::{ACCOUNT}:role{path}{name}"
        self.roles[name] = Principal(name=name, arn=arn, unique_id=_generate_id("AROA"), created_at=self.clock())
        return self.roles[name]

    def add_key(self, user: str) -> str:
        """Return the ID of a user's new access key."""
        key_id = _generate_id("AKIA")
        self.keys[key_id] = Key(owner=self.users[user], created_at=self.clock())
        self.users[user].attachments["keys"].append(key_id)
        return key_id

    def add_session(self, owner: Principal, session: str, duration_s: float) -> str:
        """Return the ID of a new temporary key."""
        key_id = _generate_id("ASIA")
        now = self.clock()
        self.keys[key_id] = Key(owner=owner, created_at=now, expires_at=now + duration_s, session=session)
        return key_id

    def session_key(self, role: str) -> str:
        """Return the ID of a temporary key, as an instance with this role has."""
        return self.add_session(self.roles[role], "i-0123456789abcdef0", 3600)

    def authenticate(self, key_id: str) -> Key:
        """Source of the codes: the page "Common Errors" of STS."""
        key = self.keys.get(key_id)
        if key is None or self.clock() < key.visible_at:
            raise AwsError("InvalidClientTokenId", "The security token included in the request is invalid.")
        if key.expires_at <= self.clock():
            raise AwsError("ExpiredToken", "The security token included in the request is expired")
        return key
