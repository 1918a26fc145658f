"""What a handler is given beside the request: a transactional view of its own storage, who asks, time, randomness, and
what the core does for it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol, TypeVar

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.plugin.times import LONGEST_TTL_S
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.feature_level import FeatureLevel

T = TypeVar("T")


class Compute(Protocol):
    """Expensive work that needs nothing but its arguments."""

    async def __call__(self, function: Callable[..., T], /, *args: Any) -> T:
        """What a pure function gives, worked out in a thread. Within one request the same function and arguments (which
        are hashable) are worked out once, however often the handler runs. Raises Overloaded when too many wait."""
        ...


async def inline(function: Callable[..., T], /, *args: Any) -> T:
    """See Compute: at once, and every time."""
    return function(*args)


class MakePassword(Protocol):
    """Passwords by the password policies of a namespace."""

    async def __call__(self, name: str, /, *, without: str = "") -> str:
        """One by the policy of this name. without: characters that none may hold. Raises FailedPrecondition when there
        is no such policy, or it allows them."""
        ...


async def no_password(name: str, /, *, without: str = "") -> str:  # noqa: ARG001
    """See MakePassword: there are no policies."""
    raise FailedPrecondition("there are no password policies here")


class StorageView(Protocol):
    """An engine's own storage within one request: a tree of paths, isolated and atomic.

    Paths are relative, "/"-separated, without empty segments. Reads see the view's own writes. Everything read becomes
    a precondition of everything written, so that a request acts on the state it saw or not at all.
    """

    async def get(self, path: str) -> bytes | None:
        """The plaintext stored at a path, or None."""
        ...

    async def parsed(self, path: str, parse: Callable[[bytes | None], T]) -> T:
        """What `parse` makes of what is stored at a path, None standing for nothing. For small records that is kept in
        memory until they change or the node is sealed: so it is to hold no secret, and nobody changes it."""
        ...

    def put(self, path: str, value: bytes) -> None:
        """Store plaintext at a path (encrypted before it leaves the request)."""
        ...

    def delete(self, path: str) -> None:
        """Remove what is stored at a path, if anything."""
        ...

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """Up to `limit` names directly below `path`, those with names below them ending in "/" (a name that is both
        appears twice, adjacent: "a" and "a/"; both or neither are in a page, so a page may hold limit + 1). Stable
        order, not alphabetical; `after` is the last name of the page before. Shows committed state only. Not a
        precondition."""
        ...

    async def feature_level(self) -> FeatureLevel:
        """The cluster's feature level. Write a format that older releases would misread only at the level that
        introduced it."""
        ...


class AskElsewhere(Protocol):
    """What other mounts of the namespace do for the caller, such as encrypting."""

    async def __call__(self, operation: Operation, path: str, data: Mapping[str, Any], /) -> Mapping[str, Any]:
        """The data of the answer to a request that changes nothing, in the same transaction. path: with the mount's.
        Raises as that request would, PermissionDenied where the caller's policies do not allow it."""
        ...


async def nobody(operation: Operation, path: str, data: Mapping[str, Any], /) -> Mapping[str, Any]:  # noqa: ARG001
    """See AskElsewhere: there is no other mount."""
    raise FailedPrecondition("there are no other mounts here")


@dataclass(frozen=True)
class Caller:
    """Who asks, as far as an engine may know: never the token itself.

    accessor: names the token without being one; empty for a batch token.
    policies: the names of all its policies: token_policies are the token's own, identity_policies those of its entity
        and its groups.
    entity_id: of the entity; empty without one.
    sudo: whether the policies give "sudo" on the path that is asked for.
    scope: the namespace that the token belongs to.
    token: what the core keeps of the token, for its own engines only.
    facts: what texts may say of them (`helpers/identity_templates.py`).
    """

    accessor: str = field(default="", repr=False)
    display_name: str = field(default="", repr=False)
    policies: tuple[str, ...] = ()
    sudo: bool = False
    scope: Scope = ROOT
    entity_id: str = ""
    token_policies: tuple[str, ...] = ()
    identity_policies: tuple[str, ...] = ()
    token: Any = field(default=None, repr=False)
    facts: Any = field(default=None, repr=False)


async def nothing_allowed(operation: Operation, path: str) -> bool:  # noqa: ARG001
    """See HandlerContext.allows."""
    return False


class HandlerContext(msgspec.Struct, frozen=True):
    """What a handler gets beside its view. Its repr shows nothing of the request but the operation.

    path: the request's path relative to the mount.
    fields: captures of the path pattern.
    data: the request's members as the operation declares them, each of them there; with `free_form` the others too, as
        they came.
    now: the wall clock of the node that evaluates (for a write the leader), UTC.
    random_bytes: cryptographically secure.
    options: the mount's options.
    caller: who asks.
    scope: the namespace of the request.
    wrap_ttl_s: how long the answer is to be kept wrapped, in seconds; 0 for an answer as it is.
    remote_address: of who asks, "host:port"; empty where unknown.
    as_stored: whether an answer may hold a `StoredJson`.
    certificates: the chain that the client proved to hold in the TLS handshake, PEM, its own first; for auth methods
        only, and empty where it showed none.
    compute: for expensive work.
    auth_mounts: the ids of the auth methods that are enabled in the namespaces of the request and of the caller, for
        the core's own engines.
    make_password: by the namespace's password policies.
    elsewhere: what other mounts do for the caller.
    allows: whether the caller's policies would allow an operation on another path of the mount, for handlers that show
        only what the caller may see.
    longest_ttl_s: how long tokens and leases may live where their mount does not say, in seconds.
    mount_ttl_s, mount_max_ttl_s: how long what the mount gives lives by default and at most, in seconds; 0 where it
        does not say.
    sorted_lists: whether lists and their pages are in alphabetical order, as on Vault's API; see `names.select_page`.
    """

    operation: Operation
    path: str
    fields: Mapping[str, str]
    data: Mapping[str, Any]
    now: datetime
    random_bytes: Callable[[int], bytes]
    options: Mapping[str, str] = {}
    caller: Caller = Caller()
    scope: Scope = ROOT
    wrap_ttl_s: int = 0
    remote_address: str = ""
    as_stored: bool = False
    certificates: Sequence[str] = ()
    compute: Compute = inline
    auth_mounts: Container[str] = ()
    allows: Callable[[Operation, str], Awaitable[bool]] = nothing_allowed
    make_password: MakePassword = no_password
    elsewhere: AskElsewhere = nobody
    longest_ttl_s: int = LONGEST_TTL_S
    mount_ttl_s: int = 0
    mount_max_ttl_s: int = 0
    sorted_lists: bool = False

    def __repr__(self) -> str:
        return f"<HandlerContext {self.operation}>"


Handler = Callable[[HandlerContext, StorageView], Awaitable[Response]]
