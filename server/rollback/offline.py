"""Lists the credentials that a rollback loses, from the snapshot alone: starting Vault would already revoke some."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial

from holdfast.common.content_digest import changed_fields
from holdfast.common.migration.versions import MANIFEST_KEY, VAULT, Version
from holdfast.core.imports.findings import stored_findings
from holdfast.core.imports.manifest import stored_manifest
from holdfast.core.imports.state import import_state
from holdfast.core.mounts.table import Kind
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.server.rollback import raw_storage
from holdfast.server.rollback.area import Area, Run
from holdfast.server.rollback.backup import Backup
from holdfast.server.rollback.baseline import Baseline
from holdfast.server.rollback.copiers import credentials, kinds, mounts, network, secret_ids, signing_keys
from holdfast.server.rollback.copiers.identity import carry_identity
from holdfast.server.rollback.copiers.pki import carry_pki
from holdfast.server.rollback.copiers.plugin_records import PluginRecords
from holdfast.server.rollback.copiers.transit import carry_transit
from holdfast.server.rollback.lifetimes import Lifetimes, format_time
from holdfast.server.rollback.report import Report, Severity
from holdfast.server.rollback.snapshot import Snapshot
from holdfast.server.rollback.target import check_snapshot
from holdfast.server.rollback.vault import Vault

_LOSSES = (Severity.NOT_CARRIED, Severity.WITHHELD)


async def begin_run(snapshot: Snapshot, vault: Vault, backup: Backup, *, dry_run: bool, is_empty: bool = False) -> Run:
    """Begin a pass that precedes Vault's start. It leaves no marker, so the rollback may use a later snapshot."""

    async def skip_marker() -> None:
        pass

    await check_snapshot(snapshot)
    txn = snapshot.transaction()
    state = await import_state(txn)
    baseline = Baseline((await stored_manifest(txn)).objects, (item.name for item in await stored_findings(txn)))
    return Run(
        snapshot=snapshot,
        vault=vault,
        baseline=Baseline({}, ()) if is_empty else baseline,
        report=Report(dry_run=dry_run, snapshot_time=snapshot.metadata.created),
        imported_at=datetime.fromisoformat(state.begun) if state.begun else datetime.min.replace(tzinfo=UTC),
        backup=backup,
        mark_begun=skip_marker,
    )


def source_version(baseline: Baseline) -> Version | None:
    """Return the version of the imported Vault, if the import recorded it."""
    text = baseline.objects.get(MANIFEST_KEY)
    return Version.parse(text) if text else None


async def list_losses(run: Run, *, ignore_network_rules: bool = False) -> Report:
    """Report what is lost if Vault is as the import found it, and is restarted with `sys/raw`."""
    report = run.report
    version = source_version(run.baseline)
    obstacle = raw_storage.find_version_obstacle(version) if version else ""
    namespaces = await _list_namespaces(run, version)
    for namespace in namespaces:
        if not ignore_network_rules:
            await network.deny_network_rules(namespace)
        await _check_identity(namespace.within("identity/"), obstacle)
        for path, mount in (await run.snapshot.mounts(namespace.scope)).mounts.items():
            await _check_mount(
                Area(run, namespace.scope, path, None, run.baseline.mounts.get(mount.uuid), mount), obstacle
            )
    # The rest compares the snapshot with a Vault that has nothing.
    report.findings = {item for item in report.findings if item.severity in _LOSSES and not item.case}
    report.changes.clear()
    report.writes = 0
    deadlines = []
    for namespace in namespaces:
        lifetimes = Lifetimes(namespace, obstacle)
        await lifetimes.report()
        deadlines += lifetimes.deadlines
    run.root.add(Severity.NOTE, "batch tokens", "", "Vault denies those that Holdfast issued: clients log in again")
    advice = (version and version.rollback_warning) or _advise(run, version, deadlines)
    report.conclusion = f"Preview of credentials, without contacting Vault: {advice}."
    return report


def _advise(run: Run, version: Version | None, deadlines: Sequence[float]) -> str:
    step = "run the rollback with -recovery-mode before you start Vault normally"
    if version is None and run.baseline.objects:
        return f"the import recorded neither expirations nor Vault's version, so a tested one is assumed: {step}"
    if not deadlines:
        return "no token or lease needs -recovery-mode"
    advice = f"to save the tokens and leases in the notes ({len(deadlines):,}), {step}"
    if min(deadlines) > run.snapshot.runtime.now().timestamp():
        return f"{advice}, or complete the rollback by {format_time(min(deadlines))}"
    return advice


async def _list_namespaces(run: Run, version: Version | None) -> list[Area]:
    """Return the namespaces that the target can have. They have no `vault_path`, so nothing is read from Vault."""
    areas = []
    for scope in (await stored_namespaces(run.snapshot.transaction())).scopes():
        is_imported = scope.is_root or bool(run.baseline.below(scope.path))
        if is_imported or (version and version.product != VAULT):
            areas.append(Area(run, scope, "", None, scope.path))
        else:
            reason = "Vault's community edition has no namespaces, so no credential of this one works there"
            run.root.add(Severity.NOT_CARRIED, "namespace", scope.path[:-1], reason)
    return areas


async def _check_identity(area: Area, obstacle: str) -> None:
    await carry_identity(area)
    for name in await signing_keys.load_changed_keys(area) if obstacle else ():
        signing_keys.report_lost(area, name, obstacle)
    for name in await area.list_holdfast("oidc/client"):
        path = f"oidc/client/{name}"
        client = await area.read_holdfast(path) or {}
        if changed_fields(area.imported_detail(path) or "{}", {"client_id": client.get("client_id")}):
            reason = "Vault assigns another client ID and secret: update the applications that use them"
            area.add(Severity.NOT_CARRIED, "OIDC client", path, reason)


async def _check_mount(area: Area, obstacle: str) -> None:
    mount = area.mount
    assert mount is not None
    if mount.plugin is not None and area.imported_path == area.path:
        if obstacle and (await PluginRecords.load(area)).is_changed:
            area.add(Severity.NOT_CARRIED, "mount", "", f"{obstacle}, so the plugin's records are not copied back")
    elif not kinds.is_known(mount):
        area.add(Severity.NOT_CARRIED, "mount", "", f"a new or moved mount of the type {mount.type_name} is lost")
    elif mount.kind is Kind.AUTH and any(mounts.governs_logins(pattern, area.path) for pattern in area.run.denied):
        await mounts.withhold_mount(area, "Vault cannot enforce a network rule on its logins")
    elif mount.type == "approle":
        await secret_ids.predict_losses(area, obstacle)
    else:
        for check in _CHECKS.get((mount.kind, mount.type), ()):
            await check(area)


async def _check_passwords(area: Area) -> None:
    for name in await area.list_holdfast("users"):
        path = f"users/{name}"
        user = await area.record(path)
        if not (user["bcrypt_hash"] or (user.get("has_imported_password") and area.was_imported(path))):
            area.add(Severity.NOT_CARRIED, "user", path, "Vault cannot use the password's hash: set a new password")


async def _check_static_passwords(folder: str, area: Area) -> None:
    for name in await area.records(folder):
        if (await area.record(f"{folder}/{name}"))["next_password"]:
            reason = "its rotation is in progress, so Vault rotates it: applications must read the password again"
            area.add(Severity.NOT_CARRIED, "static role", f"{folder}/{name}", reason)


async def _check_access_keys(area: Area) -> None:
    for name in await area.records("static-roles"):
        path = f"static-roles/{name}"
        if not area.was_imported(path) or (await area.record(path))["rotated"] >= area.run.imported_at.timestamp():
            area.add(Severity.NOT_CARRIED, "static role", path, "Vault cannot adopt its access key: create it again")


_CHECKS: Mapping[tuple[Kind, str], Sequence[Callable[[Area], Awaitable[None]]]] = {
    (Kind.AUTH, "userpass"): (_check_passwords,),
    (Kind.SECRET, "aws"): (_check_access_keys,),
    (Kind.SECRET, "database"): (partial(_check_static_passwords, "static-roles"),),
    (Kind.SECRET, "ldap"): (partial(_check_static_passwords, "static-role"), credentials.carry_ldap_libraries),
    (Kind.SECRET, "pki"): (carry_pki,),
    (Kind.SECRET, "transit"): (carry_transit,),
}
