"""The keys and the access in which a restored snapshot differs from the state that it replaced.

local/restore/difference/<digest>         one object (`Difference`)
local/restore/replaced/<digest>/<n>       its records in the replaced state, in parts
local/restore/replaced/<digest>/progress  how far an interrupted adoption came
"""

import hashlib
from collections.abc import Sequence
from datetime import datetime

import msgspec

from holdfast.core.identity.mfa.merging import MFA_KEYS
from holdfast.core.identity.oidc.merging import NAMED_KEYS
from holdfast.core.leases.merging import REVOKED_LEASES
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.notifications import records as notifications
from holdfast.core.notifications.merging import ENDED_SUBSCRIPTIONS
from holdfast.core.plugin.internal.merging import ChangedObject, MergeRule, Records, Step
from holdfast.core.recovery.restore.records import DIFFERENCES, PREFIX, Declarations, MountRef
from holdfast.core.tokens.merging import TOKENS, list_auth_methods
from holdfast.core.tokens.store import tokens_prefix
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

REPLACED = "replaced"

TOKEN_STORE = "core/tokens"  # noqa: S105  (a type, not a token)
_IDENTITY_STORE = "core/identity"
LEASE_STORE = MountRef(prefix=LEASES_PREFIX, kind=Kind.SECRET, type="core/leases", path="")
_SUBSCRIPTION_STORE = MountRef(prefix=notifications.PREFIX, kind=Kind.SECRET, type="core/notifications", path="")
_CORE_RULES = {
    TOKEN_STORE: (TOKENS,),
    _IDENTITY_STORE: (NAMED_KEYS, MFA_KEYS),
    LEASE_STORE.type: (REVOKED_LEASES,),
    _SUBSCRIPTION_STORE.type: (ENDED_SUBSCRIPTIONS,),
}

_PART_BYTES = 512 * 1024

UNORDERED = "unordered:"
"""Precedes a difference's rule if either state can be the later one."""


class Difference(msgspec.Struct, frozen=True, kw_only=True):
    """An object that the restore removed, rewound or revived."""

    mount: MountRef
    rule: str
    """The first of the rule's `owned`, possibly after `UNORDERED`."""
    name: str
    path: str
    """As in `ChangedObject`."""
    restored: datetime
    """The replaced records know nothing that the serving state created since. Usually the time of the restore."""
    age: int = 0
    """The number of further restores that kept it."""
    completed: tuple[Step, ...] = ()
    format: int = FORMAT

    @property
    def is_unordered(self) -> bool:
        """Whether the serving state may be the later one, so that a step could delete data or revive access."""
        return self.rule.startswith(UNORDERED)

    @property
    def rule_name(self) -> str:
        """The first of the rule's `owned`."""
        return self.rule.removeprefix(UNORDERED)

    def as_unordered(self) -> Difference:
        """Return this difference with `is_unordered`."""
        return msgspec.structs.replace(self, rule=UNORDERED + self.rule_name)

    def find_rule(self, plugins: Declarations) -> MergeRule | None:
        """Return the rule, or None if this node lacks its plugin."""
        return next((rule for rule in rules_of(plugins, self.mount) if rule.owned[0] == self.rule_name), None)

    async def load_object(self, txn: Transaction, digest: str) -> ChangedObject:
        """Return the object with its replaced records. Raises BadRecord."""
        parts: list[bytes] = []
        while part := await txn.get(f"{PREFIX}/{REPLACED}/{digest}/{len(parts)}"):
            parts.append(part)
        records = decode_record(b"".join(parts), dict[str, bytes | None], "the records that a restore replaced")
        return ChangedObject(name=self.name, path=self.path, records=records)

    def encode(self, txn: Transaction, records: Records) -> tuple[str, dict[str, bytes]]:
        """Return the digest, and what is stored by path. Clients see it, so it is salted with an encrypted name."""
        encoded = msgspec.msgpack.encode(dict(sorted(records.items())))
        digest = hashlib.sha256(txn.physical(self.mount.prefix) + self.name.encode() + encoded).hexdigest()[:32]
        stored = {f"{PREFIX}/{DIFFERENCES}/{digest}": msgspec.msgpack.encode(self)}
        for number, start in enumerate(range(0, len(encoded), _PART_BYTES)):
            stored[f"{PREFIX}/{REPLACED}/{digest}/{number}"] = encoded[start : start + _PART_BYTES]
        return digest, stored

    async def list_auth_methods(self, txn: Transaction) -> set[str]:
        """Return the UUIDs of the auth methods whose removal would end the object."""
        is_token = self.mount.type == TOKEN_STORE
        return await list_auth_methods(txn.view(self.mount.prefix), self.name) if is_token else set()

    async def find_mount(self, txn: Transaction) -> MountRef | None:
        """Return the object's mount or, if that does not exist, one of its type at its path."""
        place = (await stored_namespaces(txn)).locate("", self.mount.path)
        if self.mount.type in _CORE_RULES:
            stores = [store for store in core_stores(place.scope) if store.path == self.mount.path]
            return next((store for store in stores if store.uuid == self.mount.uuid), None)
        if path := await self.mount.find_path(txn):
            return msgspec.structs.replace(self.mount, path=path)
        table = await find_mount_table(txn, place.scope)
        successor = None if table is None else table.mounts.get(self.mount.path.removeprefix(place.scope.path))
        if successor is None or successor.type != self.mount.type:
            return None
        return msgspec.structs.replace(self.mount, prefix=successor.records(place.scope))


async def delete_difference(txn: Transaction, digest: str) -> None:
    """Delete a difference and its replaced records."""
    txn.delete(f"{PREFIX}/{DIFFERENCES}/{digest}")
    for name in await txn.list(f"{PREFIX}/{REPLACED}/{digest}"):
        txn.delete(f"{PREFIX}/{REPLACED}/{digest}/{name}")


def core_stores(scope: Scope) -> Sequence[MountRef]:
    """Return the parts of a namespace that have merge rules, and are in no mount table."""
    token_path = f"{scope.path}auth/token/"
    return (
        MountRef(
            prefix=scope.shared("identity"), kind=Kind.SECRET, type=_IDENTITY_STORE, path=f"{scope.path}identity/"
        ),
        MountRef(prefix=tokens_prefix(scope), kind=Kind.AUTH, type=TOKEN_STORE, path=token_path),
        MountRef(prefix=scope.shared("access-keys"), kind=Kind.AUTH, type=TOKEN_STORE, path=token_path),
        *((LEASE_STORE, _SUBSCRIPTION_STORE) if scope.is_root else ()),
    )


def rules_of(plugins: Declarations, mount: MountRef) -> Sequence[MergeRule]:
    """Return the rules that apply to a mount after a restore."""
    return [rule for rule in _CORE_RULES.get(mount.type) or plugins.hooks(mount).merge_rules if rule.after_restore]
