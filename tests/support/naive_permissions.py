"""Whether a request is allowed, by the documentation alone: what users know of Vault, and core/DESIGN.md.

One question after the other, in the order of the documentation: is the path one, whose namespace is it, who asks, is it
locked, is there such a thing, do the policies allow it. Nothing is indexed, kept or compiled, so that what the product
does for speed is seen through. Refusals are the product's error classes. `naive_system.py` says what there is.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from support import naive_policy

from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unimplemented,
)

Rules = list[dict[str, Any]]

Records = dict[str, dict[str, Any]]

_MOUNT_LIST = "sys/internal/ui/mounts"
"""Reading it needs no grant and consumes no use."""

DEFAULT: Rules = [
    {"path": "auth/token/lookup-self", "capabilities": ["read"]},
    {"path": "auth/token/renew-self", "capabilities": ["update"]},
    {"path": "auth/token/revoke-self", "capabilities": ["update"]},
    {"path": "identity/entity/id/{{identity.entity.id}}", "capabilities": ["read"]},
    {"path": "sys/capabilities-self", "capabilities": ["update"]},
    {"path": "sys/internal/ui/mounts", "capabilities": ["read"]},
    {"path": "cubbyhole/*", "capabilities": ["create", "read", "update", "delete", "list"]},
]
"""The policy default, as far as the model has its paths."""


@dataclass(eq=False, repr=False)
class Entity:
    """Somebody who has logged in. id: as the product told it."""

    id: str = ""
    policies: set[str] = field(default_factory=set)
    disabled: bool = False
    gone: bool = False


@dataclass(eq=False, repr=False)
class Mount:
    """type: "kv" (without versions), "notes", or "door", an auth method. people: who has logged in, by name."""

    type: str
    records: Records = field(default_factory=dict)
    people: dict[str, Entity] = field(default_factory=dict)


@dataclass(eq=False, repr=False)
class Space:
    """A namespace. path: from the root, ends in "/"; empty for the root. mounts: by paths that end in "/"."""

    path: str
    mounts: dict[str, Mount] = field(default_factory=dict)
    policies: dict[str, Rules] = field(default_factory=dict)
    entities: list[Entity] = field(default_factory=list)
    roles: dict[str, dict[str, Any]] = field(default_factory=dict)
    locked: bool = False
    gone: bool = False


@dataclass(eq=False, repr=False)
class Token:
    """ends, longest: when it ends, and when it does however it is renewed, in Unix seconds. ttl: what it was made with.
    uses: that are left; None for any number. login: the auth method that it came of. role: the token role that
    it was made by. text, accessor: as the product told them."""

    space: Space
    policies: set[str]
    parent: Token | None = None
    ttl: float = 0
    ends: float = math.inf
    longest: float = math.inf
    uses: int | None = None
    batch: bool = False
    revoked: bool = False
    login: Mount | None = None
    role: str = ""
    entity: Entity | None = None
    records: Records = field(default_factory=dict)
    text: str = ""
    accessor: str = ""


@dataclass
class Path:
    """What a path is. exists: whether what it is about is there; None where a write is an update in any case. takes:
    the members that it knows; None for any. refusal: why this token can do nothing here. otherwise: what other
    operations are refused with. caseless: whether it must be allowed in lower case, too. imports: the
    operation that only a snapshot import may use."""

    operations: Mapping[str, Callable[[], Any]]
    exists: bool | None = None
    sudo: bool = False
    takes: tuple[str, ...] | None = ()
    refusal: HoldfastError | None = None
    otherwise: type[HoldfastError] = Unimplemented
    caseless: bool = False
    imports: str = ""


class Gate:
    """A cluster with a root token and nothing else. now: Unix seconds."""

    def __init__(self, now: float) -> None:
        self.now = now
        self.spaces = {"": Space("")}
        self.tokens = [Token(self.spaces[""], {"root"})]

    def find(self, who: Token, space: Space, path: str, data: dict[str, Any]) -> Path | None:
        """What a path of a namespace is; None when it is nothing."""
        raise NotImplementedError

    def log_in(self, space: Space, path: str) -> Callable[[], Any] | None:
        """What lets somebody in at a path; None when it is not open to whoever has no token."""
        raise NotImplementedError

    def ask(self, who: Token | None, header: str, operation: str, path: str, data: dict[str, Any]) -> Any:
        """What is answered. Raises what the request is refused with. header: the path of a namespace."""
        named = path.removesuffix("/") if operation == "list" else path
        if any(name in ("", ".", "..") for name in named.split("/")):
            raise InvalidArgument("no path")
        space, below, missing = self.locate(header, named)
        if not missing and (let_in := self.log_in(space, below)) is not None:
            self.check_lock(space, below)
            if operation not in ("create", "update"):
                raise Unimplemented("a login is a write")
            return let_in()
        if who is None or not self.lives(who):
            raise Unauthenticated("no token")
        try:
            return self._ask(who, space, operation, below, data, missing=missing)
        finally:
            is_free = (operation, below, missing) == ("read", _MOUNT_LIST, False) and not data
            if who.uses and not is_free:  # whatever came of it
                who.uses -= 1

    def _ask(self, who: Token, space: Space, operation: str, path: str, data: dict[str, Any], *, missing: bool) -> Any:
        if who.entity is not None and (who.entity.disabled or who.entity.gone):
            raise PermissionDenied("the entity is disabled")
        if not space.path.startswith(who.space.path):
            raise PermissionDenied("a namespace that is not below the token's")
        self.check_lock(space, path)
        found = None if missing else self.find(who, space, path, data)
        refusal = _refusal(found, operation, data)
        if found is None or refusal is not None:  # who may not do it is not told why it cannot be done
            self.check_allowed(who, space, operation, path, data)
            raise refusal or AssertionError
        if operation == found.imports and not data:
            raise (FailedPrecondition if "root" in who.policies else PermissionDenied)("no import is in progress")
        if operation in ("create", "update"):
            operation = "create" if found.exists is False else "update"
        if path != _MOUNT_LIST:
            self.check_allowed(who, space, operation, path, data, sudo=found.sudo)
        if found.caseless:
            self.check_allowed(who, space, operation, path.lower(), data, sudo=found.sudo)
        return found.operations["update" if operation == "create" else operation]()

    def locate(self, header: str, path: str) -> tuple[Space, str, bool]:
        """The namespace that a request is for, the path in there, and whether one was named that is not there."""
        if header not in self.spaces:
            above = max((path for path in self.spaces if header.startswith(path)), key=len)
            return self.spaces[above], header.removeprefix(above) + path, True
        while "/" in path and f"{header}{path.split('/')[0]}/" in self.spaces:
            name, path = path.split("/", 1)
            header += f"{name}/"
        return self.spaces[header], path, False

    def lives(self, token: Token) -> bool:
        """Whether a token is valid: itself, all those above it, and what they came of."""
        if token.revoked or token.uses == 0 or token.ends <= self.now or token.space.gone:
            return False
        if token.login is not None and token.login not in token.space.mounts.values():
            return False
        return token.parent is None or self.lives(token.parent)

    def check_lock(self, space: Space, path: str) -> None:
        """Nothing of a locked namespace, or of one in it, is served but its unlocking."""
        above = [other for other in self.spaces.values() if space.path.startswith(other.path)]
        if any(other.locked for other in above) and not f"{path}/".startswith("sys/namespaces/api-lock/unlock/"):
            raise NamespaceLocked("locked")

    def rules(self, who: Token) -> Rules:
        """What a token's policies and its entity's say now, their templates filled."""
        facts = {} if who.entity is None else {"identity.entity.id": who.entity.id}
        names = who.policies | (set() if who.entity is None else who.entity.policies)
        texts = [who.space.policies.get(name, DEFAULT if name == "default" else []) for name in names]
        every = [{**rule, "path": naive_policy.filled(rule["path"], facts)} for rules in texts for rule in rules]
        return [rule for rule in every if rule["path"] is not None]

    def allows(
        self, who: Token, space: Space, operation: str, path: str, data: dict[str, Any], *, sudo: bool = False
    ) -> bool:
        """Whether the policies allow a request. They are about paths as seen from the token's namespace."""
        asked = space.path.removeprefix(who.space.path) + path + ("/" if operation == "list" else "")
        return "root" in who.policies or naive_policy.allowed(self.rules(who), asked, operation, data, sudo, None)

    def check_allowed(self, *request: Any, sudo: bool = False) -> None:
        """Refuse what the policies do not allow."""
        if not self.allows(*request, sudo=sudo):
            raise PermissionDenied("no rule allows it")


def _refusal(found: Path | None, operation: str, data: dict[str, Any]) -> HoldfastError | None:
    """Why a request cannot be done, whoever asks."""
    if found is None:
        return NotFound("there is no such path")
    if ("update" if operation == "create" else operation) not in found.operations:
        return found.otherwise("the path has no such operation")
    if found.takes is not None and not data.keys() <= set(found.takes):
        return InvalidArgument("the path knows no such member")
    return found.refusal
