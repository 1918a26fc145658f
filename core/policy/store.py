"""Stores policies, one record each per namespace, and compiles each once for all the tokens that have it.

Compiled policies are cached until their records change. The records remain dependencies of every request's transaction,
so changing a policy conflicts with writes in flight that it authorized.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from holdfast.common.default_policy import DEFAULT_TEXT
from holdfast.core.identity_templates import Subject
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.forms import POLICY_NAME_BYTES_MAX, names_policy
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, Filled, MergedRules, Reason
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.policy_names import DEFAULT_POLICY, WRAPPING_POLICY, policy_prefix
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.core.vault_mode_setting import read_setting
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.bad_records import UndecodableRecord
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

_SLASHES_FOLDER = "policy-slashes"
"""Has a record for each policy that allows slashes in its templates' values: the hash of its text.

It is separate so that it can be set beside nodes of 0.9.0, which ignore it. If one changes the text, the hash differs.
"""

_EXPANSION = 24
"""The approximate size of a compiled policy, as a multiple of the size of its text."""

_RENDERED_RULE_BYTES = 1500
"""The approximate size of a rendered and compiled rule."""

_IDENTITY_MOUNT = "identity/"
"""The system mount that the default policy's templates refer to. No mount or namespace can have this name."""

_TEXT_IN_LOOP_MAX = 16 * 1024
"""Documents of up to this many characters are compiled on the event loop, in a few milliseconds."""

_POLICIES_PER_ITERATION_MAX = 16
"""The number of policies that are loaded before yielding to other tasks."""

_RULES_IN_LOOP_MAX = 512
"""Up to this many rendered rules are compiled on the event loop."""

_SEGMENTS_IN_LOOP_MAX = 4096
"""Evaluations of up to this many pattern segments run on the event loop, in a few milliseconds."""


_EVERYTHING = frozenset(Capability) - {Capability.DENY}


WRAPPING_TEXT = """\
# What a wrapping token may do: be unwrapped, once.
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
path "cubbyhole/response" {
  capabilities = ["read"]
}
"""

BLOCKING_TEXT = """\
# The import could not translate this policy, which may have denied access.
# A token that has it is denied every request, whatever its other policies allow, until this text is replaced.
path "*" {
  capabilities = ["deny"]
}
"""
"""The one policy document that overrides more specific rules of other policies (see `imported.py`)."""


class _Blocking(Acl):
    """The compiled form of BLOCKING_TEXT."""


class _Stored(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    text: str


class StoredPolicies:
    """Implements Policy with the stored policies.

    Slow work (parsing a long document, compiling many rules, matching many `+` patterns) runs in a thread, one job at a
    time, so that no policy delays other clients' requests.
    """

    def __init__(self) -> None:
        self._compiled: WeakValueDictionary[tuple[str, bytes, bool], Acl] = WeakValueDictionary()
        """The compiled policies in use, by name, text hash and `allows_slashes`. Namespaces and requests share them."""
        self._in_thread = asyncio.Semaphore(1)

    async def decide(self, txn: Transaction, token: AuthenticatedToken, access: AccessRequest) -> Decision:
        """Evaluate the token's own policies for one path. `Evaluator` adds those of its ceilings."""
        if ROOT_POLICY in token.entry.policies:
            return Decision(Reason.ALLOWED, deciding=_ROOT, same_for_siblings=True)
        acl = await self._union(txn, token.scope, token.policies)
        if token.identity is not None and acl.depends_on_subject(access):
            acl = await self._render(txn, token.scope, token.policies, acl, token.identity.subject)
        return await self.apply(acl, access)

    async def apply(self, acl: Acl, access: AccessRequest) -> Decision:
        """Evaluate compiled rules for a request, in a thread if it is expensive."""
        weight = acl.weight + (acl.folding_weight if access.caseless_depth else 0)
        if weight <= _SEGMENTS_IN_LOOP_MAX:
            return acl.decide(access)
        async with self._in_thread:
            return await asyncio.to_thread(acl.decide, access)

    async def has_list_filters(self, txn: Transaction, token: AuthenticatedToken) -> bool:
        """Return whether any rule of the token's policies, or of its ceilings, has a list filter."""
        if ROOT_POLICY in token.entry.policies:
            return False
        for holder in (token, *token.ceilings):
            if (await self._union(txn, holder.scope, holder.policies)).has_list_filters:
                return True
        return False

    async def decision_key(self, txn: Transaction, token: AuthenticatedToken) -> bytes:
        """Return a key that is equal for two tokens only if `decide` treats them alike on all paths outside
        `identity/`."""
        rendered: Filled = ()
        is_root = ROOT_POLICY in token.entry.policies
        if token.identity is not None and not is_root:
            acl = await self._union(txn, token.scope, token.policies)
            rendered = acl.fill(token.identity.subject, outside=_IDENTITY_MOUNT)
        ceilings = [await self.decision_key(txn, ceiling) for ceiling in token.ceilings]
        grants = token.scope.uuid, is_root, token.policies, rendered if any(rendered) else (), ceilings
        (key,) = txn.shared_values.share(hashlib.sha256(ascii(grants).encode()).digest())
        return key

    async def ask[T](self, acl: Acl, query: Callable[..., T], *arguments: Any) -> T:
        """Run a query on compiled rules, in a thread if it is expensive."""
        async with self._thread_for(acl.weight, _SEGMENTS_IN_LOOP_MAX) as run:
            result: T = await run(query, *arguments)
            return result

    async def acl(self, txn: Transaction, scope: Scope, names: Sequence[str], subject: Subject | None = None) -> Acl:
        """Return the compiled rules of the named policies, rendered for a subject. Missing policies grant nothing."""
        acl = await self._union(txn, scope, tuple(names))
        return acl if subject is None else await self._render(txn, scope, tuple(names), acl, subject)

    async def parse(self, text: str) -> Sequence[Rule]:
        """Parse a policy document. Raises InvalidArgument with the line and column."""
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            rules: Sequence[Rule] = await run(read, text)
            return rules

    async def compile_draft(self, name: str, text: str, *, allows_slashes: bool = False) -> Acl:
        """Compile a policy document that is not stored. Raises InvalidArgument with the line and column."""
        await self.parse(text)
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            draft: Acl = await run(partial(_compile, name, text, allows_slashes=allows_slashes))
            return draft

    async def combine(self, txn: Transaction, scope: Scope, names: Sequence[str], *drafts: Acl) -> Acl:
        """Return the union of the named policies and some drafts, with their templates not rendered."""
        acls = list(drafts)
        for name in dict.fromkeys(names):
            load = partial(self._load, scope, name)
            acls.append(await txn.cached(("policy", scope.uuid, name), load, expansion=_EXPANSION))
            if len(acls) % _POLICIES_PER_ITERATION_MAX == 0:
                await asyncio.sleep(0)
        blocking = [acl for acl in acls if isinstance(acl, _Blocking)]
        mode = await read_setting(txn)
        return Acl.union(blocking or acls, vault_mode=mode.enabled, strict=mode.strict_rules)

    async def render(self, acl: Acl, patterns: Callable[[], Filled]) -> Acl:
        """Add an ACL's rendered templates without caching the result, in a thread if there are many."""
        async with self._thread_for(len(acl.unfilled), _RULES_IN_LOOP_MAX) as run:
            rendered: Acl = await run(lambda: acl.filled(patterns()))
            return rendered

    def _union(self, txn: Transaction, scope: Scope, names: tuple[str, ...]) -> Awaitable[Acl]:
        """Return the cached union of the named policies."""
        return txn.cached(("policies", scope.uuid, names), lambda part: self.combine(part, scope, names))

    async def _render(self, txn: Transaction, scope: Scope, names: tuple[str, ...], acl: Acl, subject: Subject) -> Acl:
        """Return the named policies' combined rules (`acl`), with templated paths rendered for a caller's identity."""
        patterns = acl.fill(subject)
        if not any(patterns):
            return acl

        async def render(part: Transaction) -> Acl:
            await self._union(part, scope, names)  # so that the result is dropped when a policy changes
            async with self._thread_for(len(patterns), _RULES_IN_LOOP_MAX) as run:
                rendered: Acl = await run(acl.filled, patterns)
                return rendered

        return await txn.cached((acl, patterns), render, extra_bytes=len(patterns) * _RENDERED_RULE_BYTES)

    async def _load(self, scope: Scope, name: str, txn: Transaction) -> Acl:
        """Read and compile one policy."""
        compiled = self._compiled
        text = policy_text(name, await txn.view(policy_prefix(scope)).get(name)) or ""
        has_slashes = "{{" in text and await allows_slashes(txn.view(scope.shared()), name, text)
        key = name, _hash(text), has_slashes
        if (acl := compiled.get(key)) is not None:
            return acl
        async with self._thread_for(len(text), _TEXT_IN_LOOP_MAX) as run:
            result: Acl = compiled.get(key) or await run(partial(_compile, name, text, allows_slashes=has_slashes))
            compiled[key] = result
            return result

    @asynccontextmanager
    async def _thread_for(self, size: int, in_loop_max: int) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
        """Yield a runner that calls a function inline if its input is small, and otherwise in a thread,
        one at a time."""
        if size <= in_loop_max:
            yield _run_inline
        else:
            async with self._in_thread:
                yield asyncio.to_thread

    def clear_caches(self) -> None:
        """Drop the compiled policies.

        The cache is replaced instead of cleared, so a compilation that is still running in a thread stores its result
        in the discarded cache.
        """
        self._compiled = WeakValueDictionary()


def _compile(name: str, text: str, *, allows_slashes: bool) -> Acl:
    try:
        return (_Blocking if text == BLOCKING_TEXT else Acl)({name: read(text)}, allows_slashes=allows_slashes)
    except InvalidArgument:
        raise UndecodableRecord("a stored policy cannot be parsed") from None


async def _run_inline[T](function: Callable[..., T], *arguments: Any) -> T:
    return function(*arguments)


def policy_text(name: str, record: bytes | None) -> str | None:
    """Return the document in a policy record, or the built-in one, or None. Raises BadRecord."""
    if name == WRAPPING_POLICY:
        return WRAPPING_TEXT
    if record is None:
        return DEFAULT_TEXT if name == DEFAULT_POLICY else None
    stored = decode_record(record, _Stored, "a policy's record")
    return stored.text


def encode_policy(text: str) -> bytes:
    """Return the stored record for a validated policy document."""
    return msgspec.msgpack.encode(_Stored(format=FORMAT, text=text))


async def allows_slashes(view: StorageView, name: str, text: str) -> bool:
    """Return a stored policy's `allow_slashes_in_identity_templates`. view: of the namespace's replicated data."""
    return await view.get(f"{_SLASHES_FOLDER}/{name}") == _hash(text)


async def store_allows_slashes(view: StorageView, name: str, text: str, *, is_allowed: bool) -> None:
    """Set a policy's `allow_slashes_in_identity_templates`, whenever its text is written or deleted."""
    path = f"{_SLASHES_FOLDER}/{name}"
    if is_allowed:
        view.put(path, _hash(text))
    elif await view.get(path) is not None:
        view.delete(path)


def _hash(text: str) -> bytes:
    return hashlib.sha256(text.encode(errors="surrogatepass")).digest()


def policy_name(name: str) -> str:
    """Validate and return a policy name. Raises InvalidArgument.

    A name that is not lowercase is rejected, not converted, unless its path is `caseless`. Otherwise
    `sys/policies/acl/Admin` would bypass a rule on `sys/policies/acl/admin`.
    """
    if name != name.strip().lower():
        raise InvalidArgument("a policy name must be lowercase, without leading or trailing spaces", field="name")
    if not names_policy(name):
        raise InvalidArgument(
            f"a policy name must be 1 to {POLICY_NAME_BYTES_MAX} bytes of printable characters,"
            ' with "/" only between other characters',
            field="name",
        )
    return name


_ROOT = MergedRules("", _EVERYTHING, None, {}, frozenset(), 0, 0, (), event_types=frozenset(("*",)))
