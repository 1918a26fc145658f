"""A reference model of authorization, written only from Vault's documented behavior and core/DESIGN.md.

The checks run in the documented order: path syntax, namespace, token, namespace lock, route, policies. Nothing is
indexed, cached or compiled, so that bugs in the product's optimizations show. Rejections use the product's error
classes. `naive_system.py` defines the routes.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from support.models import naive_policy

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

_REVOCATIONS = ("auth/token/revoke", "auth/token/revoke-orphan", "auth/token/revoke-accessor")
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
"""The default policy, limited to the paths in the model."""


@dataclass(eq=False, repr=False)
class Entity:
    """A user who has logged in. id: as the product returned it."""

    id: str = ""
    policies: set[str] = field(default_factory=set)
    disabled: bool = False
    gone: bool = False


@dataclass(eq=False, repr=False)
class Mount:
    """type: "kv" (version 1), "notes", or the auth method "door". people: the logged-in entities, by name."""

    type: str
    records: Records = field(default_factory=dict)
    people: dict[str, Entity] = field(default_factory=dict)
    vacated: set[str] = field(default_factory=set)
    """The paths that a KV mount has left, and that were not reused or disabled since."""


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
    """A token in the model.

    ends, longest: its expiry and the limit for renewals, in Unix seconds.
    ttl: its creation TTL.
    uses: the remaining uses; None for unlimited.
    login: the auth method that issued it.
    role: the token role that created it.
    creator: the token whose access it cannot exceed, if any.
    text, accessor: as the product returned them.
    """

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
    creator: Token | None = None
    entity: Entity | None = None
    records: Records = field(default_factory=dict)
    text: str = ""
    accessor: str = ""


@dataclass
class Path:
    """A route in the model.

    exists: whether its object exists; None if a write is always an update.
    takes: the accepted parameters; None for any.
    refusal: the error for every operation with this token.
    otherwise: the error for unsupported operations.
    caseless: whether the lowercase path must be allowed too.
    imports: the operation that only a snapshot import may use.
    canonical: the other path of Vault whose update has the same effect.
    """

    operations: Mapping[str, Callable[[], Any]]
    exists: bool | None = None
    sudo: bool = False
    takes: tuple[str, ...] | None = ()
    refusal: HoldfastError | None = None
    otherwise: type[HoldfastError] = Unimplemented
    caseless: bool = False
    imports: str = ""
    canonical: str = ""


class Gate:
    """A cluster with a root token and nothing else. now: Unix seconds."""

    def __init__(self, now: float) -> None:
        self.now = now
        self.spaces = {"": Space("")}
        self.tokens = [Token(self.spaces[""], {"root"})]

    def find(self, who: Token, space: Space, path: str, data: dict[str, Any]) -> Path | None:
        """Return the route for a path in a namespace, or None."""
        raise NotImplementedError

    def log_in(self, space: Space, path: str) -> Callable[[], Any] | None:
        """Return the login handler for a path, or None if the path requires a token."""
        raise NotImplementedError

    def ask(self, who: Token | None, header: str, operation: str, path: str, data: dict[str, Any]) -> Any:
        """Return the response to a request, or raise its error. header: the path of a namespace."""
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
        is_about_self = below in ("auth/token/lookup-self", "auth/token/renew-self", "auth/token/revoke-self")
        if is_about_self and not missing and who.space.path.startswith(space.path):
            space = who.space
        try:
            return self._ask(who, space, operation, below, data, missing=missing)
        finally:
            is_free = (operation, below, missing) == ("read", _MOUNT_LIST, False) and not data
            if who.uses and not is_free:  # regardless of the outcome
                who.uses -= 1

    def _ask(self, who: Token, space: Space, operation: str, path: str, data: dict[str, Any], *, missing: bool) -> Any:
        if who.entity is not None and (who.entity.disabled or who.entity.gone):
            raise PermissionDenied("the entity is disabled")
        if not space.path.startswith(who.space.path):
            raise PermissionDenied("a namespace that is not below the token's")
        self.check_lock(space, path)
        found = None if missing else self.find(who, space, path, data)
        refusal = _refusal(found, operation, data)
        if found is None or refusal is not None:  # an unauthorized caller does not learn the reason
            self.check_allowed(who, space, operation, path, data)
            raise refusal or AssertionError
        if path in _REVOCATIONS and (home := self.home_of(who, space, data)) is not space:
            return self._ask(who, home, operation, path, data, missing=False)
        if operation == found.imports and not data:
            raise (FailedPrecondition if "root" in who.policies else PermissionDenied)("no import is in progress")
        if operation in ("create", "update"):
            operation = "create" if found.exists is False else "update"
        if path != _MOUNT_LIST:
            self.check_allowed(who, space, operation, path, data, sudo=found.sudo)
        if found.caseless:
            self.check_allowed(who, space, operation, path.lower(), data, sudo=found.sudo)
        if found.canonical:
            self.check_canonical(who, space, path, "update", found.canonical, data, only_exceptions=True)
        return found.operations["update" if operation == "create" else operation]()

    def home_of(self, who: Token, space: Space, data: dict[str, Any]) -> Space:
        """Return the namespace that serves the revocation of a token or an accessor."""
        if "token" not in data:
            reached = (token for token in self.tokens if token.space.path.startswith(who.space.path))
            return next((t.space for t in reached if t.accessor == data.get("accessor") and self.lives(t)), space)
        token = next((token for token in self.tokens if token.text == data["token"]), None)
        if token is not None and token.space.gone:
            return self.spaces[""] if token.batch and not who.space.path else space
        home = self.spaces[""] if token is None else token.space
        if not home.path.startswith(who.space.path):
            raise PermissionDenied("a token that is not below the caller's namespace")
        return home if token is not None and (home.path or token.batch or self.lives(token)) else space

    def locate(self, header: str, path: str) -> tuple[Space, str, bool]:
        """Return a request's namespace, the path within it, and whether it named a missing namespace."""
        if header not in self.spaces:
            above = max((path for path in self.spaces if header.startswith(path)), key=len)
            return self.spaces[above], header.removeprefix(above) + path, True
        while "/" in path and f"{header}{path.split('/')[0]}/" in self.spaces:
            name, path = path.split("/", 1)
            header += f"{name}/"
        return self.spaces[header], path, False

    def lives(self, token: Token) -> bool:
        """Return whether a token, its ancestors and their auth methods are still valid."""
        if token.revoked or token.uses == 0 or token.ends <= self.now or token.space.gone:
            return False
        if token.login is not None and token.login not in token.space.mounts.values():
            return False
        return token.parent is None or self.lives(token.parent)

    def check_lock(self, space: Space, path: str) -> None:
        """Reject every request except an unlock in a locked namespace and its descendants."""
        above = [other for other in self.spaces.values() if space.path.startswith(other.path)]
        if any(other.locked for other in above) and not f"{path}/".startswith("sys/namespaces/api-lock/unlock/"):
            raise NamespaceLocked("locked")

    def rules(self, who: Token) -> Rules:
        """Return the current rules of a token and its entity, with templates expanded."""
        every = [{**rule, "path": naive_policy.filled(rule["path"], _facts(who))} for rule in _written_rules(who)]
        return [rule for rule in every if rule["path"] is not None]

    def denials(self, who: Token) -> Rules:
        """Return the rules whose denials apply to a token, including those whose template has no value."""
        unresolved = [one for rule in _written_rules(who) for one in naive_policy.unresolved(rule, _facts(who))]
        return [*self.rules(who), *unresolved]

    def allows(
        self, who: Token, space: Space, operation: str, path: str, data: dict[str, Any], *, sudo: bool = False
    ) -> bool:
        """Return whether the policies allow a request. Their paths are relative to the token's namespace."""
        if who.creator is not None and not self.allows(who.creator, space, operation, path, data, sudo=sudo):
            return False
        asked = space.path.removeprefix(who.space.path) + path + ("/" if operation == "list" else "")
        return "root" in who.policies or naive_policy.allowed(
            self.rules(who), asked, operation, data, sudo, None, denials=self.denials(who)
        )

    def check_allowed(self, *request: Any, sudo: bool = False) -> None:
        """Deny a request that the policies do not allow."""
        if not self.allows(*request, sudo=sudo):
            raise PermissionDenied("no rule allows it")

    def check_canonical(
        self,
        who: Token,
        space: Space,
        path: str,
        operation: str,
        canonical: str,
        data: dict[str, Any],
        *,
        only_exceptions: bool = False,
    ) -> None:
        """Deny an allowed update of `path` if a rule restricts the same effect at its canonical path.

        operation, data: the request as the canonical path would receive it.
        only_exceptions: ignore that rule unless the granting rule matches both paths.
        """
        if "root" in who.policies:
            return
        if who.creator is not None:
            self.check_canonical(who.creator, space, path, operation, canonical, data, only_exceptions=only_exceptions)
        prefix, rules = space.path.removeprefix(who.space.path), self.rules(who)
        patterns = [rule["path"] for rule in rules]
        granting = naive_policy.deciding_pattern(patterns, prefix + path, "update")
        restricting = naive_policy.deciding_pattern(patterns, prefix + canonical, operation)
        if restricting is None or naive_policy.matches(restricting, prefix + path):
            return
        is_exception = naive_policy.matches(granting, prefix + canonical)
        capabilities = {one for rule in rules if rule["path"] == restricting for one in rule["capabilities"]}
        if is_exception or (not only_exceptions and capabilities & {"deny", operation}):
            self.check_allowed(who, space, operation, canonical, data)


def _facts(who: Token) -> dict[str, str]:
    return {} if who.entity is None else {"identity.entity.id": who.entity.id}


def _written_rules(who: Token) -> Rules:
    names = who.policies | (set() if who.entity is None else who.entity.policies)
    return [rule for name in names for rule in who.space.policies.get(name, DEFAULT if name == "default" else [])]


def _refusal(found: Path | None, operation: str, data: dict[str, Any]) -> HoldfastError | None:
    """Return the error that a request gets regardless of its caller."""
    if found is None:
        return NotFound("there is no such path")
    if ("update" if operation == "create" else operation) not in found.operations:
        return found.otherwise("the path has no such operation")
    if found.takes is not None and not data.keys() <= set(found.takes):
        return InvalidArgument("the path knows no such member")
    return found.refusal
