"""Stores policies, one record each per namespace, and caches their parsed and compiled forms.

The caches are valid while the records are unchanged. The records remain dependencies of every request's transaction, so
changing a policy conflicts with writes in flight that it authorized.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple, TypeVar

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.forms import POLICY_NAME_BYTES_MAX, names_policy
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, Filled, MergedRules, Reason
from holdfast.core.policy.names import DEFAULT_POLICY, WRAPPING_POLICY, policy_prefix
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.policy.templates import Subject
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.proto.errors import Corruption, InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

_CACHE_SIZE = 512
"""The size of each LRU cache: parsed policies, compiled sets, and sets rendered for a subject."""

_TEXT_IN_LOOP_MAX = 16 * 1024
"""Documents of up to this many characters are parsed on the event loop, in a few milliseconds."""

_RULES_IN_LOOP_MAX = 512
"""Sets of up to this many rules are compiled on the event loop."""

_SEGMENTS_IN_LOOP_MAX = 4096
"""Evaluations of up to this many pattern segments run on the event loop, in a few milliseconds."""

K = TypeVar("K")

T = TypeVar("T")

_EVERYTHING = frozenset(Capability) - {Capability.DENY}

DEFAULT_TEXT = """\
# What every token may do: with itself, and to find out what it may do.
path "auth/token/lookup-self" {
  capabilities = ["read"]
}
path "auth/token/renew-self" {
  capabilities = ["update"]
}
path "auth/token/revoke-self" {
  capabilities = ["update"]
}
path "sys/capabilities-self" {
  capabilities = ["update"]
}
path "identity/entity/id/{{identity.entity.id}}" {
  capabilities = ["read"]
}
path "identity/entity/name/{{identity.entity.name}}" {
  capabilities = ["read"]
}

# With other applications: log in to them, see docs/auth-methods/oidc-provider.md.
path "identity/oidc/provider/+/authorize" {
  capabilities = ["read", "update"]
}

# About the paths that there are.
path "sys/internal/help/*" {
  capabilities = ["read"]
}
path "sys/internal/specs/openapi" {
  capabilities = ["read"]
}
path "sys/internal/ui/mounts" {
  capabilities = ["read"]
}
path "sys/internal/ui/mounts/*" {
  capabilities = ["read"]
}

# With what it was given: its leases, wrapped answers, its own cubbyhole.
path "sys/leases/lookup" {
  capabilities = ["update"]
}
path "sys/leases/renew" {
  capabilities = ["update"]
}
path "sys/renew" {
  capabilities = ["update"]
}
path "sys/wrapping/wrap" {
  capabilities = ["update"]
}
path "sys/wrapping/lookup" {
  capabilities = ["update"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
path "cubbyhole/*" {
  capabilities = ["create", "read", "update", "delete", "list"]
}
"""

WRAPPING_TEXT = """\
# What a wrapping token may do: be unwrapped, once.
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
"""


class _Stored(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    text: str


class _Loaded(NamedTuple):
    """A parsed policy. serial: unique for each version of the record, for use in cache keys."""

    record: bytes | None
    rules: Sequence[Rule]
    serial: int


class StoredPolicies:
    """Implements Policy with the stored policies.

    Slow work (parsing a long document, compiling many rules, matching many `+` patterns) runs in a thread, one job at a
    time, so that no policy delays other clients' requests.
    """

    def __init__(self) -> None:
        self._rules: OrderedDict[tuple[str, str], _Loaded] = OrderedDict()
        self._sets: OrderedDict[tuple[tuple[str, int], ...], Acl] = OrderedDict()
        self._filled: OrderedDict[tuple[tuple[tuple[str, int], ...], Filled], Acl] = OrderedDict()
        self._serials = itertools.count()
        self._in_thread = asyncio.Semaphore(1)

    async def decide(self, txn: Transaction, known: AuthenticatedToken, access: AccessRequest) -> Decision:
        """Evaluate the token's policies for a request."""
        if ROOT_POLICY in known.entry.policies:
            return Decision(Reason.ALLOWED, deciding=_ROOT, same_for_siblings=True)
        subject = None if known.identity is None else known.identity.subject
        shared = known.scope.uuid, known.entry.policies, known.identity  # shared by all tokens of one role
        acl = await txn.cached(shared, lambda part: self.acl(part, known.scope, known.policies, subject))
        if acl.weight <= _SEGMENTS_IN_LOOP_MAX:
            return acl.decide(access)
        return await self.ask(acl, acl.decide, access)

    async def ask(self, acl: Acl, query: Callable[..., T], *arguments: Any, times: int = 1) -> T:
        """Run a query on compiled rules, in a thread if it is expensive.

        times: the number of paths that it evaluates.
        """
        async with self._thread_for(acl.weight * times, _SEGMENTS_IN_LOOP_MAX) as run:
            result: T = await run(query, *arguments)
            return result

    async def acl(self, txn: Transaction, scope: Scope, names: Sequence[str], subject: Subject | None = None) -> Acl:
        """Return the compiled rules of the named policies, rendered for a subject. Missing policies grant nothing."""
        view, sets, cache = txn.view(policy_prefix(scope)), self._sets, self._filled
        loaded = {name: await self._load(view, scope, name) for name in dict.fromkeys(names)}
        key = tuple((name, policy.serial) for name, policy in loaded.items())
        acl = _cache_get(sets, key)
        if acl is None:
            rules = {name: policy.rules for name, policy in loaded.items()}
            async with self._thread_for(sum(map(len, rules.values())), _RULES_IN_LOOP_MAX) as run:
                acl = _cache_get(sets, key) or _cache_put(sets, key, await run(Acl, rules))
        filled = acl.fill(subject)
        if not any(filled):
            return acl
        return _cache_get(cache, (key, filled)) or _cache_put(cache, (key, filled), acl.filled(filled))

    async def parse(self, text: str) -> Sequence[Rule]:
        """Parse a policy document. Raises InvalidArgument with the line and column."""
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            rules: Sequence[Rule] = await run(read, text)
            return rules

    async def _load(self, view: StorageView, scope: Scope, name: str) -> _Loaded:
        cache, record, cache_key = self._rules, await view.get(name), (scope.uuid, name)
        known = self._cached_policy(cache_key, record)
        if known is not None:
            return known
        text = policy_text(name, record) or ""
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            if (known := self._cached_policy(cache_key, record)) is not None:
                return known
            try:
                rules = await run(read, text)
            except InvalidArgument:
                raise Corruption("a stored policy cannot be parsed: restore this node from its peers") from None
        return _cache_put(cache, cache_key, _Loaded(record, rules, next(self._serials)))

    def _cached_policy(self, cache_key: tuple[str, str], record: bytes | None) -> _Loaded | None:
        known = _cache_get(self._rules, cache_key)
        return known if known is not None and known.record == record else None

    @asynccontextmanager
    async def _thread_for(self, size: int, in_loop_max: int) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
        """Yield a runner that calls a function inline if its input is small, and otherwise in a thread,
        one at a time."""
        if size <= in_loop_max:
            yield _run_inline
        else:
            async with self._in_thread:
                yield asyncio.to_thread

    def forget(self) -> None:
        """Replace the caches. A running thread's result goes into the old ones and is dropped with them."""
        self._rules, self._sets, self._filled = OrderedDict(), OrderedDict(), OrderedDict()


async def _run_inline(function: Callable[..., T], *arguments: Any) -> T:
    return function(*arguments)


def _cache_get(cache: OrderedDict[K, T], key: K) -> T | None:
    value = cache.get(key)
    if value is not None:
        cache.move_to_end(key)
    return value


def _cache_put(cache: OrderedDict[K, T], key: K, value: T) -> T:
    cache[key] = value
    cache.move_to_end(key)
    if len(cache) > _CACHE_SIZE:
        cache.popitem(last=False)
    return value


def policy_text(name: str, record: bytes | None) -> str | None:
    """Return the document in a policy record, or the built-in one, or None. Raises Corruption."""
    if name == WRAPPING_POLICY:
        return WRAPPING_TEXT
    if record is None:
        return DEFAULT_TEXT if name == DEFAULT_POLICY else None
    stored = decode_record(record, _Stored, "a policy's record")
    return stored.text


def encode_policy(text: str) -> bytes:
    """Return the stored record for a validated policy document."""
    return msgspec.msgpack.encode(_Stored(format=FORMAT, text=text))


def policy_name(name: str) -> str:
    """Validate and return a policy name. Raises InvalidArgument.

    A name that is not lowercase is rejected, not converted, unless its path is `caseless`. Otherwise
    `sys/policies/acl/Admin` would bypass a rule on `sys/policies/acl/admin`.
    """
    if name != name.strip().lower():
        raise InvalidArgument("a policy name must be lowercase, without leading or trailing spaces", field="name")
    if not names_policy(name):
        raise InvalidArgument(
            f'a policy name must be 1 to {POLICY_NAME_BYTES_MAX} bytes of printable characters without "/"',
            field="name",
        )
    return name


_ROOT = MergedRules("", _EVERYTHING, None, {}, frozenset(), 0, 0, ())
