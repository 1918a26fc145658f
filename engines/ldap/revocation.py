"""Revokes dynamic accounts. An entry that is not found counts as deleted only if it is the one that was created."""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.helpers.credentials import issuing_server
from holdfast.core.plugin.helpers.due_index import AGAIN_S
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.obligations import Obligation, ObligationStore
from holdfast.core.plugin.records import find
from holdfast.core.plugin.removals import Removal, Removals
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, Threads
from holdfast.engines.ldap.client import LdapClient
from holdfast.engines.ldap.ldif import Step, normalize_dn
from holdfast.engines.ldap.records import CONFIG, ROOT, Config, config_for_revocation
from holdfast.proto.errors import FailedPrecondition

REPLICATED_AFTER_S = 600
"""The age in seconds after which every server of a directory is assumed to have an entry."""

_CLOCK_DIFFERENCE_S = 3600
"""How much later than its lease an account may seem to be created, by the directory's clock."""

ID_FILTERS = "id_filters"
"""The key in a lease's private data for the result of `LdapClient.run`. It is None until the entries exist.

A lease that was imported, or issued by a release up to 0.7.0, lacks the key."""


def lease_data(config: Config, created: Sequence[str], deletion: Sequence[Step]) -> dict[str, Any]:
    """Return what a new lease must have in its private data. created: the DNs that are added."""
    steps = [msgspec.to_builtins(step) for step in deletion]
    servers = issuing_server.lease_data(*config.url.split(","))
    return {"steps": steps, "created": list(created), ID_FILTERS: None} | servers


class _Deletion(NamedTuple):
    absent: list[str]
    """The DNs that were created and not found."""
    may_be_renamed: bool
    """Whether an entry without a known ID was not found. Nothing tells its deletion from a change of its name."""


class AccountRevoker:
    """Applies a lease's `deletion_ldif`, and checks the result."""

    def __init__(self, directory: LdapClient, threads: Threads) -> None:
        self._directory = directory
        self._threads = threads
        self.removals = Removals(store=ObligationStore("ldap"), config_path=CONFIG, remove=self._repeat)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Revoke a lease. If a replica may not have its new account yet, an obligation repeats that."""
        config = await config_for_revocation(context, view)
        created_by = _latest_creations(context.private, context.issued.timestamp())
        missed, may_be_renamed = await self._threads.undo(self._delete, config, context.private, created_by)
        if may_be_renamed:
            description = f"the accounts of {context.path} that their revocation did not find, if they were renamed"
            await left_in_place.note_in_mount(view, description)
        created = context.private.get("created", ())
        deleted = {normalize_dn(step.dn) for step in _steps(context.private) if step.how == "delete"}
        if not deleted.issuperset(map(normalize_dn, created)):
            await left_in_place.note_in_mount(view, f"the entries of {context.path} that deletion_ldif does not delete")
        now = context.now.timestamp()
        replicated_at = context.issued.timestamp() + REPLICATED_AFTER_S
        may_appear = missed and now < replicated_at and ("," in config.url or config.schema == "ad")
        if may_appear:
            obligation = Obligation(
                description=f"the entry {missed[0]}",
                target=dict(context.private),
                account=missed[0],
                due=now + AGAIN_S,
                search_until=replicated_at,
            )
            await self.removals.store.save(view, hashlib.sha256(context.lease_id.encode()).hexdigest(), obligation)

    async def _repeat(self, removal: Removal, view: StorageView) -> None:
        config = await find(view, f"{CONFIG}/{ROOT}", Config)
        if config is None:
            removal.left_in_place = f"{removal.obligation.description}, if another server of the directory has it"
            return
        until = Deadline(SIDE_EFFECT_S / 2)
        private = removal.obligation.target
        created_by = _latest_creations(private, removal.obligation.search_until - REPLICATED_AFTER_S)
        removal.was_found = not (await self._threads(self._delete, config, private, created_by, until)).absent

    def _delete(
        self, config: Config, private: Mapping[str, Any], created_by: Mapping[str, float], until: Deadline
    ) -> _Deletion:
        id_filters = private.get(ID_FILTERS) or {}
        missed = self._directory.undo(config, _steps(private), until, id_filters, created_by)
        if not missed:
            return _Deletion(absent=[], may_be_renamed=False)
        if self._has_missed_account(config, private, missed, until):
            raise FailedPrecondition(
                "the account still exists, because deletion_ldif names another entry than creation_ldif added: delete"
                " the account in the directory, and correct the role",
                details=EXPLAINED,
            )
        missed_dns = {normalize_dn(step.dn) for step in missed}
        created = private.get("created", ())
        absent = [dn for dn in created if normalize_dn(dn) in missed_dns]
        unidentified = [dn for dn in _without_descendants(absent, created) if normalize_dn(dn) not in id_filters]
        if any(self._directory.has_namesake(config, dn, until, created) for dn in unidentified):
            raise FailedPrecondition(
                "the account seems to exist still, because it was moved or its unit was renamed: delete it in the"
                " directory. If the entry with its name is another account, revoke the lease with -force",
                details=EXPLAINED,
            )
        if absent:
            issuing_server.check_absence(private, *config.url.split(","))
        if "created" not in private:  # an imported lease, or one of release 0.6.0
            return _Deletion(absent, may_be_renamed=any(step.how == "delete" for step in missed))
        was_created = private.get(ID_FILTERS, {}) is not None
        return _Deletion(absent, may_be_renamed=was_created and bool(unidentified))

    def _has_missed_account(
        self, config: Config, private: Mapping[str, Any], missed: Sequence[Step], until: Deadline
    ) -> bool:
        """Return whether an operation was meant for a created entry that still exists."""
        missed_deletions = [step.dn for step in missed if step.how == "delete"]
        if "created" not in private:  # an imported lease, or one of release 0.6.0
            return any(self._directory.has_namesake(config, dn, until) for dn in missed_deletions)
        created = {normalize_dn(dn): dn for dn in private["created"]}
        deletes_another = any(normalize_dn(dn) not in created for dn in missed_deletions)
        names_none = created.keys().isdisjoint(normalize_dn(step.dn) for step in _steps(private))
        return (deletes_another or names_none) and self._directory.has_entry(config, list(created.values()), until)


def _latest_creations(private: Mapping[str, Any], issued: float) -> dict[str, float]:
    """Return `LdapClient.undo`'s created_by for a lease that was issued at a Unix time."""
    id_filters = private.get(ID_FILTERS, {})
    if id_filters is None:  # an interrupted creation, which is undone at once
        return {}
    dns = private.get("created", [step.dn for step in _steps(private) if step.how == "delete"])
    return {dn: issued + _CLOCK_DIFFERENCE_S for dn in map(normalize_dn, dns) if dn not in id_filters}


def _without_descendants(dns: Sequence[str], ancestors: Sequence[str]) -> list[str]:
    """Omit the entries inside a lease's own containers, because every lease may use the same names there."""
    suffixes = tuple(f",{normalize_dn(ancestor)}" for ancestor in ancestors)
    return [dn for dn in dns if not normalize_dn(dn).endswith(suffixes)]


def _steps(private: Mapping[str, Any]) -> Sequence[Step]:
    return msgspec.convert(private["steps"], tuple[Step, ...])
