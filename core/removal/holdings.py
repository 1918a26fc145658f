"""Finds what a person holds, and what they created, in this cluster. The preview and the removal use the same scan."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from holdfast.core.leases import entries as lease_entries
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, MountTable, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.notifications.records import SUBSCRIPTIONS, Subscription
from holdfast.core.plugin import Engine
from holdfast.core.plugin.internal.creations import Creation, CreationKind, Creations
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.names import scan
from holdfast.core.policy_names import WRAPPING_POLICY
from holdfast.core.removal.records import BATCH_TOKENS
from holdfast.core.removal.scanning import Scanner
from holdfast.core.tokens import batch_creators, global_store, store
from holdfast.core.tokens import entries as token_entries
from holdfast.core.tokens.entries import TokenEntry
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

BATCH_LEASE = "batch_token_lease"
"""Stands beside the kinds of creation in `Holdings.unknown`."""

CreationHooks = Mapping[tuple[Kind, str], Creations]
"""By the kind and the type of a mount."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Person:
    """Whose holdings to find."""

    scope: Scope
    entity_ids: frozenset[str]
    until: datetime | None = None
    """What was created later does not count, because the person has returned."""
    kept: frozenset[str] = frozenset()
    """The accessors and paths of the creations to ignore."""

    def covers(self, entity_ids: Iterable[str], created: datetime) -> bool:
        """Return whether something of these entities counts as the person's."""
        return not self.entity_ids.isdisjoint(entity_ids) and (self.until is None or created <= self.until)


@dataclass(frozen=True, kw_only=True, repr=False)
class Token:
    """A stored token. is_valid: it has neither expired nor lost an ancestor."""

    scope: Scope
    hash: str
    entry: TokenEntry
    is_valid: bool

    @property
    def is_global(self) -> bool:
        """Whether it is in the replicated store."""
        return global_store.is_global(self.entry.accessor)


@dataclass(frozen=True, kw_only=True, repr=False)
class MountCreation:
    """A plugin's object. mount_path: from the root namespace. prefix: the mount's storage."""

    mount_path: str
    prefix: str
    creation: Creation
    hooks: Creations


@dataclass(repr=False)
class Holdings:
    """The result of a scan."""

    tokens: list[Token] = field(default_factory=list)
    """The tokens that have the person's entity. Their descendants end with them."""
    leases: list[LeaseEntry] = field(default_factory=list)
    subscriptions: list[Subscription] = field(default_factory=list)
    created_tokens: list[Token] = field(default_factory=list)
    created_leases: list[LeaseEntry] = field(default_factory=list)
    """The leases of `created_tokens`, of their descendants, and of the orphan batch tokens that they created."""
    created_in_mounts: list[MountCreation] = field(default_factory=list)
    batch_tokens_expire: datetime | None = None
    """Until when an orphan batch token that they created may be valid. None if none is."""
    unknown: Counter[str] = field(default_factory=Counter)
    """By kind: the number of objects that may be the person's, because they do not record whose they are."""


def kind_of(entry: TokenEntry) -> CreationKind:
    """Return the kind of a token that someone created."""
    return CreationKind.ACCESS_KEY if entry.path.startswith(store.ACCESS_KEY_PATH) else CreationKind.ORPHAN_TOKEN


def creation_hooks(engines: Mapping[str, Engine], methods: Mapping[str, Engine]) -> CreationHooks:
    """Return the hooks of the plugins that have creations."""
    return {
        (kind, name): hooks.creations
        for kind, plugins in ((Kind.SECRET, engines), (Kind.AUTH, methods))
        for name, hooks in hooks_by_type(plugins).items()
        if hooks.creations is not None
    }


class HoldingsScan:
    """One scan. Its reads must not become preconditions."""

    def __init__(self, txn: Transaction, person: Person, hooks: CreationHooks, now: datetime) -> None:
        self._txn = txn
        self._person = person
        self._hooks = hooks
        self._now = now
        self.scanner = Scanner(txn)
        self.found = Holdings()

    async def run(self, *, with_creations: bool) -> None:
        """Fill `found`. A person can have created something only in their namespace and its descendants."""
        home = self._person.scope
        scopes = (await stored_namespaces(self._txn)).subtree(home, first=home) if with_creations else [home]
        for scope in scopes:
            await self.scanner.count(0)
            if (table := await find_mount_table(self._txn, scope)) is None:  # a replication filter excludes it
                continue
            await self._scan_tokens(scope, table)
            if with_creations:
                await self._scan_mounts(scope, table)
        if with_creations and BATCH_TOKENS not in self._person.kept:
            await self._find_batch_tokens()
        await self._scan_leases()
        await self._scan_subscriptions()

    async def _scan_tokens(self, scope: Scope, table: MountTable) -> None:
        person = self._person
        for view in (self._txn.view(store.tokens_prefix(scope)), global_store.view_of(self._txn, scope)):
            async for token_hash, entry in self.scanner.scan(f"{view.prefix}/id", token_entries.decode):
                if scope == person.scope and person.covers((entry.entity_id,), entry.created):
                    target = self.found.tokens
                elif entry.orphan and person.covers(entry.creators or (), entry.created):
                    if not person.kept.isdisjoint((entry.accessor, scope.path + entry.path)):
                        continue
                    target = self.found.created_tokens
                else:
                    if _may_be_anyones(entry) and not entry.ended(self._now):
                        self.found.unknown[kind_of(entry)] += 1
                    continue
                try:
                    is_valid = await store.is_valid(view, entry, self._now, table.auth_uuids)
                except BadRecord:  # an ancestor's, which the scan counts
                    is_valid = False
                target.append(Token(scope=scope, hash=token_hash, entry=entry, is_valid=is_valid))

    async def _scan_mounts(self, scope: Scope, table: MountTable) -> None:
        for path, mount in table.mounts.items():
            if (hooks := self._hooks.get((mount.kind, mount.type))) is None:
                continue
            prefix = mount.records(scope)
            try:
                async for creation in hooks.find(self._txn.view(prefix)):
                    await self.scanner.count()
                    if creation.expires is not None and creation.expires <= self._now:
                        continue
                    if not self._person.kept.isdisjoint((creation.accessor, scope.path + path + creation.path)):
                        continue
                    if not isinstance(creation.creators, tuple):
                        self.found.unknown[creation.kind] += 1
                    elif self._person.covers(creation.creators, creation.created):
                        one = MountCreation(mount_path=scope.path + path, prefix=prefix, creation=creation, hooks=hooks)
                        self.found.created_in_mounts.append(one)
            except BadRecord:
                self.scanner.unreadable += 1

    async def _find_batch_tokens(self) -> None:
        for entity_id in sorted(self._person.entity_ids):
            creator = await batch_creators.load_creator(self._txn, entity_id)
            if creator is None or creator.expires <= self._now:
                continue
            if not await batch_creators.is_revoked(self._txn, [entity_id], self._now):
                self.found.batch_tokens_expire = max(creator.expires, self.found.batch_tokens_expire or self._now)

    async def _scan_leases(self) -> None:
        person = self._person
        own = await self._with_descendants(self.found.tokens)
        created = await self._with_descendants(self.found.created_tokens)
        token_store = store.tokens_prefix(person.scope)
        async for _, lease in self.scanner.scan(f"{LEASES_PREFIX}/entry", lease_entries.decode):
            if not lease.is_outstanding():
                continue
            is_in_namespace = lease.tokens == token_store
            if lease.token in own or (is_in_namespace and person.covers((lease.entity_id or "",), lease.issued)):
                self.found.leases.append(lease)
            elif lease.token in created or (
                BATCH_TOKENS not in person.kept and person.covers(lease.creators or (), lease.issued)
            ):
                self.found.created_leases.append(lease)
            elif is_in_namespace and _has_unknown_owner(lease):
                self.found.unknown[BATCH_LEASE] += 1

    async def _with_descendants(self, tokens: Iterable[Token]) -> set[str]:
        """Return the hashes of some tokens and of their descendants, which may have other entities."""
        waiting = [(token.scope, token.hash) for token in tokens]
        hashes = set[str]()
        while waiting:
            scope, parent = waiting.pop()
            if parent not in hashes:
                hashes.add(parent)
                await self.scanner.count()
                folder = f"{store.tokens_prefix(scope)}/child/{parent}"
                waiting += [(scope, child) async for child in scan(self._txn, folder)]
        return hashes

    async def _scan_subscriptions(self) -> None:
        person = self._person
        async for _, subscription in self.scanner.scan(SUBSCRIPTIONS, _decode_subscription):
            owner = subscription.owner
            if owner.namespace_uuid == person.scope.uuid and person.covers((owner.entity_id,), subscription.created):
                self.found.subscriptions.append(subscription)


def _may_be_anyones(entry: TokenEntry) -> bool:
    """A wrapping token has the path of the request that it wraps, and is no creation itself."""
    return entry.has_unknown_creator and entry.orphan and entry.policies != (WRAPPING_POLICY,)


def _has_unknown_owner(lease: LeaseEntry) -> bool:
    """Return whether a lease belongs to a batch token without a parent, and does not record that token's entity."""
    return not lease.token and lease.token_expires_at is not None and not isinstance(lease.entity_id, str)


def _decode_subscription(record: bytes) -> Subscription:
    return decode_record(record, Subscription, "a subscription's record")
