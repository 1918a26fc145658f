"""The stages of a rollback, in their order."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

from holdfast.core.imports.state import import_state
from holdfast.core.mounts.table import Kind
from holdfast.core.vault_mode_setting import read_setting
from holdfast.server.rollback.area import Area, Run
from holdfast.server.rollback.backup import Backup
from holdfast.server.rollback.copiers import credentials, exposure, kinds, mounts, network, objects
from holdfast.server.rollback.copiers.identity import carry_enforcements, carry_identity
from holdfast.server.rollback.copiers.kv import carry_kv
from holdfast.server.rollback.copiers.namespaces import carry_namespaces, lock_namespaces
from holdfast.server.rollback.copiers.ocsp_responses import compare_ocsp
from holdfast.server.rollback.copiers.pki import carry_pki
from holdfast.server.rollback.copiers.policies import carry_policies
from holdfast.server.rollback.copiers.published_crls import publish_revocations
from holdfast.server.rollback.copiers.quotas import delete_moved_quotas
from holdfast.server.rollback.copiers.signing_keys import carry_signing_keys, compare_key_sets
from holdfast.server.rollback.copiers.static_roles import carry_static_roles
from holdfast.server.rollback.copiers.tokens import carry_leases, carry_tokens
from holdfast.server.rollback.copiers.transit import carry_transit
from holdfast.server.rollback.copiers.tuning import carry_token_key
from holdfast.server.rollback.effects import report_changed_effects
from holdfast.server.rollback.report import Report, Severity
from holdfast.server.rollback.snapshot import Snapshot
from holdfast.server.rollback.target import Target, mark
from holdfast.server.rollback.vault import Vault

Carry = Callable[[Area], Awaitable[None]]

_BEFORE_OBJECTS: Mapping[str, Sequence[Carry]] = {
    "kv": (carry_kv,),
    "pki": (carry_pki,),
    "rabbitmq": (credentials.carry_rabbitmq,),
    "ssh": (credentials.carry_ssh,),
    "totp": (credentials.carry_totp,),
    "transit": (carry_transit,),
    "auth/cert": (credentials.carry_crls,),
}
_AFTER_OBJECTS: Mapping[str, Sequence[Carry]] = {
    "aws": (credentials.carry_aws,),
    "database": (carry_static_roles,),
    "ldap": (carry_static_roles, credentials.carry_ldap_libraries),
    "auth/approle": (credentials.carry_approle,),
}

_OLDER_COPY = "older-copy:vault"
"""A repeated run no longer finds all signs of this case."""

_NEVER_CARRIED = {
    "audit devices and sys/config": "enable or change them in Vault, like the quota settings and lease count quotas",
    "identity tokens": "the issuer of a provider, and the access tokens that it issued",
    "notifications": "Vault has no subscriptions, so it sends no messages to their webhooks",
}
_AS_AT_THE_CUTOVER = {
    "cubbyholes": "an imported token has the contents that it had at the cutover",
    "one-time values": "lockouts, used SSH passwords and TOTP codes, and AWS nonces are as they were at the cutover",
}


@dataclass(frozen=True)
class Rollback:
    """A rollback from a snapshot to a verified target."""

    snapshot: Snapshot
    vault: Vault
    target: Target
    backup: Backup
    ignore_network_rules: bool = False
    progress: Callable[[str], None] = lambda _: None
    accepted: frozenset[str] = frozenset()
    """The cases that the operator has accepted by name."""

    async def preview(self) -> Report:
        """Compare the target with the snapshot, and change nothing."""
        return await self._run(dry_run=True)

    async def apply(self) -> Report:
        """Bring the target up to date. Every step can be repeated. Raises Unavailable."""
        report = await self._run(dry_run=False)
        if not report.is_incomplete and (report.writes or self.target.has_begun):
            await mark(self.snapshot, self.vault, is_complete=True)
        return report

    async def _run(self, *, dry_run: bool) -> Report:
        started_s = self.snapshot.runtime.monotonic()
        report = Report(dry_run=dry_run, snapshot_time=self.snapshot.metadata.created, accepted=self.accepted)
        state = await import_state(self.snapshot.transaction())
        imported_at = datetime.fromisoformat(state.begun) if state.begun else datetime.min.replace(tzinfo=UTC)
        run = Run(
            self.snapshot,
            self.vault,
            self.target.baseline,
            report,
            imported_at,
            self.backup,
            mark_begun=partial(mark, self.snapshot, self.vault, is_complete=False),
            is_resumed=self.target.has_begun,
            has_begun=self.target.has_begun or not dry_run,
            is_older_copy=bool(self.target.signs_of_age) or _OLDER_COPY in self.accepted,
        )
        namespaces = await carry_namespaces(run)
        await _report_limits(namespaces[0])
        await report_changed_effects(run)
        if signs := " and ".join(self.target.signs_of_age):
            reason = f"Vault may be older than the import's snapshot, because it {signs}: restore that snapshot"
            namespaces[0].confirm(Severity.OPEN, "older copy", "vault", reason)
        areas = {}
        for namespace in namespaces:
            if not self.ignore_network_rules:
                await network.deny_network_rules(namespace)
            areas[namespace.path] = await mounts.carry_mounts(namespace)
        for namespace in namespaces:
            self._show(report, f"{namespace.path}identity/")
            await carry_identity(namespace.within("identity/"))
            await objects.carry_kind(namespace, kinds.PASSWORD_POLICIES)
            for area in areas[namespace.path]:
                self._show(report, area.path)
                await _carry_contents(area)
        for namespace in namespaces:
            await exposure.deny_vault_routes(namespace, areas[namespace.path])
        for namespace in namespaces:  # a policy can govern paths of a child namespace
            self._show(report, f"{namespace.path}sys/")
            await carry_policies(namespace)
            await exposure.close_open_paths(namespace, areas[namespace.path], namespaces)
            await objects.carry_kind(namespace, kinds.TOKEN_ROLES)  # a renewal applies the role's limits
            await carry_tokens(namespace)
            await carry_leases(namespace)  # reports those that ended with their tokens
            for area in areas[namespace.path]:  # a lease needs its role and connection until it is revoked
                await _delete_removed(area, _kinds_of(area))
            await carry_enforcements(namespace)
            await delete_moved_quotas(namespace, areas[namespace.path])
            for kind in kinds.NAMESPACE:
                await objects.carry_kind(namespace, kind)
            await carry_signing_keys(namespace)
            entries = await mounts.list_mounts(namespace)
            for area in areas[namespace.path]:  # Vault does not delete a key that a mount uses
                await carry_token_key(namespace, area, entries)
            earlier = (kinds.PASSWORD_POLICIES, kinds.MFA_METHODS, kinds.MFA_ENFORCEMENTS, kinds.TOKEN_ROLES)
            await _delete_removed(namespace, (*earlier, *kinds.NAMESPACE))
        for namespace in () if dry_run else namespaces:
            self.progress(f"Checking the CRLs, OCSP responses and key sets of /{namespace.path}")
            await _compare_published(namespace, areas[namespace.path])
        if dry_run or not report.is_incomplete:  # a repeated run could not enter a locked namespace
            await lock_namespaces(namespaces)
        report.duration_s = self.snapshot.runtime.monotonic() - started_s
        return report

    def _show(self, report: Report, path: str) -> None:
        self.progress(f"{'Comparing' if report.dry_run else 'Updating'} {path}")


def _kinds_of(area: Area) -> Sequence[objects.Kind]:
    assert area.mount is not None
    return (kinds.AUTH_METHODS if area.mount.kind is Kind.AUTH else kinds.ENGINES)[area.mount.type]


async def _carry_contents(area: Area) -> None:
    assert area.mount is not None
    key = f"auth/{area.mount.type}" if area.mount.kind is Kind.AUTH else area.mount.type
    with area.carrying("mount", ""):
        try:
            for carry in _BEFORE_OBJECTS.get(key, ()):
                await carry(area)
            for kind in _kinds_of(area):
                await objects.carry_kind(area, kind)
            for carry in _AFTER_OBJECTS.get(key, ()):
                await carry(area)
        except objects.Unenforceable as error:
            await mounts.withhold_mount(area, str(error))


async def _compare_published(namespace: Area, areas: Sequence[Area]) -> None:
    """Compare what verifiers fetch. That needs no token, so it includes the mounts that are withheld."""
    for area in areas:
        if area.mount is not None and area.mount.type == "pki":
            await publish_revocations(area)
            await compare_ocsp(area)
    await compare_key_sets(namespace)


async def _delete_removed(area: Area, selected: Sequence[objects.Kind]) -> None:
    for kind in reversed(selected):
        await objects.delete_removed(area, kind)


async def _report_limits(root: Area) -> None:
    txn = root.run.snapshot.transaction()
    state = await import_state(txn)
    is_original_vault = bool(root.run.baseline.objects)
    for kind, reason in (_NEVER_CARRIED | (_AS_AT_THE_CUTOVER if is_original_vault else {})).items():
        root.add(Severity.NOTE, kind, "", f"not carried: {reason}")
    if not (state.deactivated or state.awaits_activation):
        reason = "the cluster was not deactivated, so Vault lacks any password that it has rotated since the snapshot"
        root.add(Severity.NOTE, "snapshot", "", reason)
    if not (await read_setting(txn)).enabled:
        reason = (
            "it was off, so policies grant other rights in Vault: see `holdfast operator vault-mode enable -dry-run`"
        )
        root.add(Severity.NOTE, "Vault mode", "", reason)
