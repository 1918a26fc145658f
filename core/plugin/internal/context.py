"""A handler's inputs: its transactional storage view, and a context with the caller, time, randomness and services."""

from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.plugin.effects import Check, CheckEffect, Effect, EffectRequest, RouteEffect
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.plugin.internal.delegation import Delegate
from holdfast.core.plugin.internal.generation import Generate
from holdfast.core.plugin.internal.substitution import Substitution, accept_substitution
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel


class Compute(Protocol):
    """Runs expensive pure functions off the event loop."""

    async def __call__[T](self, function: Callable[..., T], /, *args: Any) -> T:
        """Run a pure function in a thread and return its result. Raises Overloaded if the queue is full.

        Results are memoized per request, however often the handler runs, so the arguments must be hashable. Equal
        calls share one result: use `generate` for a secret.
        """
        ...


def run_without_thread[T](function: Callable[..., T], /, *args: Any) -> T:
    """Mark a call that costs less than a switch to a thread: `await ctx.compute(run_without_thread, function, ...)`.

    The call runs on the event loop, and a repeated handler still gets the same result. `generate` accepts it too.
    """
    return function(*args)


async def inline[T](function: Callable[..., T], /, *args: Any) -> T:
    """Implement Compute or Generate by calling the function directly, without memoization."""
    return function(*args)


class MakePassword(Protocol):
    """Generates passwords from a namespace's password policies."""

    async def __call__(self, name: str, /, *, without: str = "") -> str:
        """Generate a password from the named policy. without: characters that the password must not contain.

        Raises FailedPrecondition if the policy does not exist or allows one of those characters.
        """
        ...


async def no_password(name: str, /, *, without: str = "") -> str:  # noqa: ARG001
    """Implement MakePassword for a context without password policies."""
    raise FailedPrecondition("password policies are not available in this context")


class StorageView(Protocol):
    """An engine's storage within one request: a tree of paths, isolated and atomic.

    Paths are relative, "/"-separated and without empty segments. Reads see the view's own writes. Every read becomes a
    precondition of the writes, so a request commits on the state that it saw or not at all.
    """

    async def get(self, path: str) -> bytes | None:
        """Return the plaintext stored at a path, or None."""
        ...

    async def probe(self, path: str) -> bool:
        """Return whether a committed record exists at a path. It is a precondition only if listings are.

        To look up thousands of names of which few exist, use it before `get` with `listings(checked=False)`, so that
        the write stays small.
        """
        ...

    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T:
        """Return `parse` applied to the record at a path, or to None if there is none.

        For small records the result is cached until the record changes or the node is sealed. It must therefore not
        contain secrets, and must not be modified.
        """
        ...

    def put(self, path: str, value: bytes) -> None:
        """Store plaintext at a path. It is encrypted before it is committed."""
        ...

    def delete(self, path: str) -> None:
        """Delete the record at a path, if there is one."""
        ...

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """Return up to `limit` names directly below `path`. Folder names end in "/".

        A name that is both a record and a folder appears as "a" and "a/" in the same page, so a page may hold limit + 1
        names. The order is stable but not alphabetical; `after` is the last name of the previous page. The list shows
        only committed state. The write conflicts if the same call would return other names (see `listings`).
        """
        ...

    async def is_full(self, path: str, limit: int) -> bool:
        """Return whether at least `limit` names are directly below `path`, to enforce a count limit of up to 10,000.

        Unlike with `list`, a write that finds room conflicts only if the folder has become full.
        """
        ...

    def listings(self, *, checked: bool) -> AbstractContextManager[None]:
        """Set whether `list`, `is_full` and `probe` become preconditions within a `with` block.

        They do by default in a request that writes, and not in a periodic task.
        Turn the check off for a scan that only looks for work, such as expired records. The block must not contain
        the `yield` of a generator.
        """
        ...

    async def feature_level(self) -> FeatureLevel:
        """The cluster's feature level. Write a format that older releases would misread only at the level that
        introduced it."""
        ...


class Subrequest(Protocol):
    """Runs subrequests on other mounts of the namespace with the caller's token, for example to encrypt."""

    async def __call__(self, operation: Operation, path: str, data: Mapping[str, Any], /) -> Mapping[str, Any]:
        """Run a read-only request in the same transaction and return its response data. path: includes the mount path.

        Raises the errors of that request, including PermissionDenied if the caller's policies do not allow it.
        """
        ...


async def nobody(operation: Operation, path: str, data: Mapping[str, Any], /) -> Mapping[str, Any]:  # noqa: ARG001
    """Reject a handler's request to another mount; the default for a context without other mounts."""
    raise FailedPrecondition("other mounts are not available in this context")


async def _no_key_version(key: str) -> int | None:  # noqa: ARG001  (the contract's form)
    return None


async def _no_names(entity_ids: Sequence[str]) -> dict[str, str]:  # noqa: ARG001  (the contract's form)
    return {}


@dataclass(frozen=True)
class Caller:
    """The caller, as an engine sees it. It never includes the token itself.

    accessor: the token's accessor; empty for a batch token.
    policies: all policy names: `token_policies` from the token, `identity_policies` from its entity and groups.
    entity_id: the token's entity, or "".
    sudo: whether the policies grant "sudo" on the request's path.
    scope: the token's namespace.
    token, token_hash: the token entry and its storage name. For the core's own engines only.
    facts: the identity attributes for templates (`helpers/identity_templates.py`).
    ceilings: the creators whose access the token cannot exceed, as in `AuthenticatedToken`. For the core only.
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
    token_hash: str = field(default="", repr=False)
    ceilings: tuple[Any, ...] = field(default=(), repr=False)


async def nothing_allowed(operation: Operation, path: str) -> bool:  # noqa: ARG001
    """Implement `HandlerContext.allows` by denying everything."""
    return False


EntryFilter = Callable[[str], Awaitable[bool]]
"""Returns whether the caller's policies let a list show an entry. A folder's name ends in "/"."""


async def _no_list_filter(path: str) -> EntryFilter | None:  # noqa: ARG001
    return None


class HandlerContext(msgspec.Struct, frozen=True):
    """A handler's context. Its repr shows only the operation.

    path: the request's path relative to the mount.
    fields: the captures of the path pattern.
    data: every declared parameter, parsed or with its default. With `free_form`, also the undeclared ones, unchanged.
    now: the evaluating node's wall clock (the leader's for a write), in UTC.
    random_bytes: a cryptographically secure source.
    options: the mount's options.
    caller: the authenticated caller.
    scope: the request's namespace.
    wrap_ttl_s: the response-wrapping TTL in seconds; 0 for no wrapping.
    remote_address: the client's "host:port"; empty if unknown.
    as_stored: whether the response may contain a `StoredJson`.
    certificates: the client's TLS certificate chain as PEM, leaf first. Only for auth methods; empty if the client
        presented none. The leaf is verified for a plug-in's handlers and `login_of_holder` (`TakesCertificates`). It is
        unverified for hooks that run before the handler, such as `alias` and `exists`, and for built-in methods.
    compute: runs expensive work in a thread.
    auth_mounts: the UUIDs of the auth methods in the request's and the caller's namespaces. For the core's own engines.
    make_password: generates a password from one of the namespace's password policies.
    elsewhere: the released name of `subrequest`.
    allows: returns whether the caller's policies and the network rules allow an operation on another path of this
        mount, for handlers that filter their results. A path that begins with "/" is relative to the namespace.
    effects: the effects that the operation declares.
    check_effect: implements `authorize` and `permits`; None outside a node, where only `allows` is consulted.
    longest_ttl_s: the system's maximum TTL for tokens and leases, in seconds.
    mount_ttl_s: the configured default TTL in seconds: the mount's, else the system's; 0 if neither is set.
    mount_max_ttl_s: the mount's maximum TTL in seconds; 0 if unset.
    api_url: the URL that this node advertises to clients; empty outside a node.
    sorted_lists: whether lists and their pages are in alphabetical order, as on Vault's API; see `names.select_page`.
    vault_api: whether the request came through Vault's HTTP API, where some defaults differ from those of gRPC.
    delegate: acts on other mounts for the caller, if the operation declares `delegates`. For the core's own engines.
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
    elsewhere: Subrequest = nobody
    longest_ttl_s: int = LONGEST_TTL_S
    mount_ttl_s: int = 0
    mount_max_ttl_s: int = 0
    sorted_lists: bool = False
    vault_api: bool = False
    effects: Sequence[RouteEffect] = ()
    check_effect: CheckEffect | None = None
    allows_in_namespace: Callable[[Scope, Operation, str], Awaitable[bool]] | None = None
    """Like `allows`, for a path of any namespace that the caller's contains. None outside a node."""
    default_ttl_s: int = 0
    """The system's default TTL, else its maximum. As in Vault, a mount's higher maximum does not raise it."""
    token_ttl_s: int = 0
    """The same for tokens, which get at most 32 days unless a default TTL is configured."""
    api_url: str = ""
    delegate: Delegate | None = None
    mount_uuid: str = ""
    """The mount's UUID; empty outside a request."""
    vault_mode: bool = False
    """Whether the cluster is in Vault mode. Only the rows of `core/vault_mode/changes.py` depend on it."""
    has_final_slash: bool = False
    """The client wrote the path of this change with a final slash, as an empty variable at its end would."""
    moved_from: Scope | None = None
    """The namespace that the client named, if `scope` is that of a credential instead. For the core's own engines."""
    find_list_filter: Callable[[str], Awaitable[EntryFilter | None]] = _no_list_filter
    """Returns the filter that the caller's policies put on the list of a path, which is written as for `allows`. None
    if the list is complete. For handlers that reveal names after checking that the caller may list them."""
    generate: Generate = inline
    """Runs a function with a random result in a thread, such as key generation."""
    explain_purge_hold: Callable[[], str] = str
    """Returns why `now` is in doubt, or "". While it is, a handler must not destroy data because of its age."""
    check_substitution: Callable[[Substitution], Awaitable[str]] = accept_substitution
    """Returns why the caller's rights would not allow this request with another path or other parameters, or "". For
    built-in engines."""
    find_key_version: Callable[[str], Awaitable[int | None]] = _no_key_version
    """Returns the latest version of the transit key "<mount>/<name>", whatever the caller's rights, or None if there is
    no such key. For built-in engines."""
    find_names: Callable[[Sequence[str]], Awaitable[dict[str, str]]] = _no_names
    """Returns the readable names of entities that acted in this namespace, by ID. For built-in engines."""

    @property
    def subrequest(self) -> Subrequest:
        """Runs a read-only subrequest on another mount."""
        return self.elsewhere

    @property
    def lease_ttl_s(self) -> int:
        """The TTL of a credential whose request and role set none; 0 if only the maximum applies."""
        return self.mount_ttl_s or self.default_ttl_s

    @property
    def like_vault(self) -> bool:
        """Whether a row of Vault mode that covers only Vault's API applies to this request."""
        return self.vault_mode and self.vault_api

    async def authorize(
        self,
        effect: Effect,
        captures: Mapping[str, str] | None = None,
        *,
        operation: Operation | None = None,
        parameters: Mapping[str, Any] | None = None,
        implied: Mapping[str, Any] | None = None,
        advice: str = "",
    ) -> None:
        """Raise PermissionDenied unless the caller's policies allow an effect that this operation declares.

        An effect is something done to an object that another API path, its canonical route, also does.

        captures: name the object; by default, those of the request.
        operation: CREATE if the object does not exist yet; by default, the operation of the canonical route.
        parameters, implied: see `EffectRequest`.
        advice: the beginning of the error message.
        """
        request = EffectRequest(
            effect,
            operation or effect.operation,
            self._check_of(effect),
            self.fields if captures is None else captures,
            parameters or {},
            implied or {},
        )
        if denial := await self._denial(request, audit=True):
            raise PermissionDenied(
                f"permission denied: {advice}; {denial}" if advice else f"permission denied: {denial}"
            )

    async def permits(self, effect: Effect, captures: Mapping[str, str], check: Check | None = None) -> bool:
        """Return whether the caller's policies allow one of this operation's declared effects, without auditing it.

        This is the non-raising form of `authorize`, for filtering results.
        check: replaces the check that the operation declares.
        """
        request = EffectRequest(effect, effect.operation, check or self._check_of(effect), captures)
        return not await self._denial(request, audit=False)

    def _check_of(self, effect: Effect) -> Check:
        for declared in self.effects:
            if declared.effect is effect:
                return declared.via.check
        raise AssertionError(f"a handler has the effect {effect.name}, which its operation does not declare")

    async def _denial(self, request: EffectRequest, *, audit: bool) -> str:
        if self.check_effect is not None:
            return await self.check_effect(request, audit=audit)
        is_allowed = request.check is not Check.GRANTED or await self.allows(request.operation, request.path)
        return "" if is_allowed else f"the caller's policies do not grant the effect {request.effect.name}"

    def __repr__(self) -> str:
        return f"<HandlerContext {self.operation}>"


Handler = Callable[[HandlerContext, StorageView], Awaitable[Response]]
