"""The stored policies: one record each, in the part of their namespace, read in the transaction of every request.

Parsed rules and compiled sets of them are kept while their records stay the same; the records are always read, so that
a write has the policies that allowed it among its preconditions: a policy cannot be taken away under a write in flight.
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
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, Filled, Granted, Reason
from holdfast.core.policy.names import DEFAULT_POLICY, WRAPPING_POLICY, policy_prefix
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.policy.templates import Subject
from holdfast.core.tokens import ROOT_POLICY, Known
from holdfast.proto.errors import Corruption, InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

_KEPT_MAX = 512
"""How many policies, compiled sets of them, and sets filled for one subject are kept, each."""

_TEXT_IN_LOOP_MAX = 16 * 1024
"""Texts up to so many characters are parsed where they are met: that takes single milliseconds."""

_RULES_IN_LOOP_MAX = 512
"""Sets up to so many rules are compiled where they are met."""

_SEGMENTS_IN_LOOP_MAX = 4096
"""Questions that look at up to so many segments of patterns are answered where they are asked: in some milliseconds."""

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
    """One policy as parsed. serial: another for every other record, so that it names the rules."""

    record: bytes | None
    rules: Sequence[Rule]
    serial: int


class StoredPolicies:
    """See the module. Implements Policy.

    What takes long, parsing a long text, compiling many rules and looking through many with a `+`, is done in a thread,
    one at a time, so that no policy holds up the requests of others."""

    def __init__(self) -> None:
        self._rules: OrderedDict[tuple[str, str], _Loaded] = OrderedDict()
        self._sets: OrderedDict[tuple[tuple[str, int], ...], Acl] = OrderedDict()
        self._filled: OrderedDict[tuple[tuple[tuple[str, int], ...], Filled], Acl] = OrderedDict()
        self._serials = itertools.count()
        self._in_thread = asyncio.Semaphore(1)

    async def decide(self, txn: Transaction, known: Known, asked: AccessRequest) -> Decision:
        """See Policy."""
        if ROOT_POLICY in known.entry.policies:
            return Decision(Reason.ALLOWED, deciding=_ROOT, same_beside=True)
        subject = None if known.identity is None else known.identity.subject
        shared = known.scope.uuid, known.entry.policies, known.identity  # by all tokens of one role
        acl = await txn.cached(shared, lambda part: self.acl(part, known.scope, known.policies, subject))
        if acl.weight <= _SEGMENTS_IN_LOOP_MAX:
            return acl.decide(asked)
        return await self.ask(acl, acl.decide, asked)

    async def ask(self, acl: Acl, question: Callable[..., T], *arguments: Any, times: int = 1) -> T:
        """The answer to a question about compiled rules, which looks at so many paths."""
        async with self._thread_for(acl.weight * times, _SEGMENTS_IN_LOOP_MAX) as run:
            answer: T = await run(question, *arguments)
            return answer

    async def acl(self, txn: Transaction, scope: Scope, names: Sequence[str], subject: Subject | None = None) -> Acl:
        """The compiled rules of some policies of a namespace, as they are for a subject. Names of which no policy is
        stored give nothing."""
        view, sets, kept = txn.view(policy_prefix(scope)), self._sets, self._filled
        loaded = {name: await self._load(view, scope, name) for name in dict.fromkeys(names)}
        key = tuple((name, policy.serial) for name, policy in loaded.items())
        acl = _kept(sets, key)
        if acl is None:
            rules = {name: policy.rules for name, policy in loaded.items()}
            async with self._thread_for(sum(map(len, rules.values())), _RULES_IN_LOOP_MAX) as run:
                acl = _kept(sets, key) or _keep(sets, key, await run(Acl, rules))
        filled = acl.fill(subject)
        if not any(filled):
            return acl
        return _kept(kept, (key, filled)) or _keep(kept, (key, filled), acl.filled(filled))

    async def parse(self, text: str) -> Sequence[Rule]:
        """The rules of a text. Raises InvalidArgument, with line and column."""
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            rules: Sequence[Rule] = await run(read, text)
            return rules

    async def _load(self, view: StorageView, scope: Scope, name: str) -> _Loaded:
        kept, record, place = self._rules, await view.get(name), (scope.uuid, name)
        known = self._known(place, record)
        if known is not None:
            return known
        text = policy_text(name, record) or ""
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            if (known := self._known(place, record)) is not None:
                return known
            try:
                rules = await run(read, text)
            except InvalidArgument:
                raise Corruption("a stored policy does not parse: restore this node from its peers") from None
        return _keep(kept, place, _Loaded(record, rules, next(self._serials)))

    def _known(self, place: tuple[str, str], record: bytes | None) -> _Loaded | None:
        known = _kept(self._rules, place)
        return known if known is not None and known.record == record else None

    @asynccontextmanager
    async def _thread_for(self, size: int, in_loop_max: int) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
        """What runs a function: here when its input is small, else in a thread, when no other is at it."""
        if size <= in_loop_max:
            yield _here
        else:
            async with self._in_thread:
                yield asyncio.to_thread

    def forget(self) -> None:
        """See Policy. What a thread is at goes with what it was begun for."""
        self._rules, self._sets, self._filled = OrderedDict(), OrderedDict(), OrderedDict()


async def _here(function: Callable[..., T], *arguments: Any) -> T:
    return function(*arguments)


def _kept(cache: OrderedDict[K, T], key: K) -> T | None:
    found = cache.get(key)
    if found is not None:
        cache.move_to_end(key)
    return found


def _keep(cache: OrderedDict[K, T], key: K, value: T) -> T:
    cache[key] = value
    cache.move_to_end(key)
    if len(cache) > _KEPT_MAX:
        cache.popitem(last=False)
    return value


def policy_text(name: str, record: bytes | None) -> str | None:
    """The text of a policy by its record; None when there is none. Raises Corruption."""
    if name == WRAPPING_POLICY:
        return WRAPPING_TEXT
    if record is None:
        return DEFAULT_TEXT if name == DEFAULT_POLICY else None
    stored = decode_record(record, _Stored, "a policy's record")
    return stored.text


def encode_policy(text: str) -> bytes:
    """The record of a policy, whose text has been parsed."""
    return msgspec.msgpack.encode(_Stored(format=FORMAT, text=text))


def policy_name(name: str) -> str:
    """A policy's name, checked. Raises InvalidArgument.

    One that is not in lower case is refused and not corrected, unless its path is `caseless`: the caller's own policies
    decide on that, and a rule about `sys/policies/acl/admin` must not be passed by with `sys/policies/acl/Admin`."""
    if name != name.strip().lower():
        raise InvalidArgument("a policy's name is in lower case, without spaces around it", field="name")
    if not names_policy(name):
        raise InvalidArgument(
            f'a policy\'s name is 1 to {POLICY_NAME_BYTES_MAX} bytes of printable characters without "/"', field="name"
        )
    return name


_ROOT = Granted("", _EVERYTHING, None, {}, frozenset(), 0, 0, ())
