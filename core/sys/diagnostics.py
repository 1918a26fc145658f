"""`sys/diagnostics`: collects what the mounts of a namespace and its descendants report about their configuration.

Validation runs on writes, never on loading, so that a stricter release still opens old data. `sys/diagnostics` runs
each engine's `diagnose` hook to find such records. Like a list, its reads are not validated.

A stored network rule or resource policy denial that names nothing is reported by `diagnose` and restricts nothing. Its
intended object or principal is unknown, so failing closed would mean denying a whole mount or every principal at the
moment of an upgrade.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from holdfast.core.inconsistencies import reports
from holdfast.core.inconsistencies.descriptions import locate, related_records, remedy
from holdfast.core.mounts.router import MountedEngine, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountConfig, MountTable, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.diagnostics import Finding
from holdfast.proto.errors import HoldfastError, NotFound
from holdfast.storage.inconsistency import (
    Inconsistency,
    Report,
    checked_job,
    isolated,
)
from holdfast.storage.transaction import Transaction

FINDINGS_MAX = 1000
"""The maximum number of findings in one response."""

_FIELDS = {"prefix": Text("Report only on paths that begin with this prefix, such as auth/ or team/pki/roles/.")}

_INCOMPLETE = Finding(
    "", "the mount was not fully checked, because a record could not be read", "repair any such record, and check again"
)

CheckMembers = Callable[[Transaction, Callable[[Scope, str], bool]], Awaitable[Sequence[tuple[str, Finding]]]]
"""Returns what the members lack for the mounts that a predicate selects, each with its mount's type.

A finding's path is from the root namespace, or empty if it concerns no object.
"""


class DiagnosesAcrossMounts:
    """The base of a system mount whose `diagnose` receives the whole transaction instead of its own view."""


class Diagnostics:
    """Serves `sys/diagnostics`. mounted: returns the mounts of a namespace, given its mount table.

    report: receives the inconsistent records that the checks meet.
    """

    type = "diagnostics"
    help = "Stored configuration that is invalid or risky."
    sole_routes = ("",)

    def __init__(
        self,
        mounted: Callable[[MountTable, Scope], Sequence[MountedEngine]],
        report: Report,
        check_members: CheckMembers | None,
    ) -> None:
        self._check_members = check_members
        self._mounted = mounted
        self._report = report

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for `sys/diagnostics`."""
        return [SystemMount("sys/diagnostics/", self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        """Return the path. It requires sudo, because findings name objects that the token may be unable to read."""
        read = OperationSpec(self._read, "Check the mounts of this namespace and of its descendants.", _FIELDS)
        return (PathSpec("", {Operation.READ: read}, self.help, sudo=True, tree=True),)

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        inconsistent = await view.unchecked(reports.current(view))

        def note(found: Inconsistency) -> None:
            self._report(found)
            if found.path:
                inconsistent[reports.id_of(view, found)] = found

        findings = await checked_job(view, self._check_namespaces(ctx, view), note)
        findings = await view.unchecked(_describe(ctx, view, inconsistent)) + findings
        truncated = len(findings) > FINDINGS_MAX
        findings = sorted(findings[:FINDINGS_MAX], key=lambda finding: finding["path"])
        warning = f"only {FINDINGS_MAX} findings are shown: correct them, or select others with the prefix parameter"
        return Response(data={"findings": findings, "truncated": truncated}, warnings=(warning,) if truncated else ())

    async def _check_namespaces(self, ctx: HandlerContext, view: Transaction) -> list[dict[str, Any]]:
        findings: list[dict[str, Any]] = []
        namespaces = await stored_namespaces(view)
        for path in sorted(("", *namespaces.by_path)):
            scope = namespaces.scope(path)
            if scope is None or not ctx.scope.contains(scope) or not _selected(ctx, scope, ""):
                continue
            if namespaces.locked(path):
                locked = Finding("", "the namespace is locked, so it was not checked", "unlock it and check again")
                findings.append(_to_response(_relative(ctx, scope, ""), "namespace", locked))
            else:  # unchecked: on a busy cluster, some record changes during every long scan
                async with isolated(view):
                    room = FINDINGS_MAX - len(findings)
                    findings += await view.unchecked(self._check_namespace(ctx, view, scope, room))
            if len(findings) > FINDINGS_MAX:
                break

        def selects(scope: Scope, path: str) -> bool:
            return ctx.scope.contains(scope) and _selected(ctx, scope, path) and not namespaces.locked(scope.path)

        unmet = await view.unchecked(self._check_members(view, selects)) if self._check_members else ()
        return _describe_unmet(ctx, unmet) + findings

    async def _check_namespace(
        self, ctx: HandlerContext, txn: Transaction, scope: Scope, limit: int
    ) -> list[dict[str, Any]]:
        """Return the findings of a namespace's mounts. Stop as soon as there are more than `limit`."""
        try:
            table = await mount_table(txn, scope)
        except NotFound:  # a replication filter excludes the namespace from this cluster
            return []
        findings: list[dict[str, Any]] = []
        seen: set[tuple[str, str]] = set()  # a system mount may have two paths
        for mount in self._mounted(table, scope):
            identity = mount.engine.type, mount.view_prefix
            if mount.hooks.diagnose is None or identity in seen or not _selected(ctx, scope, mount.path):
                continue
            seen.add(identity)
            base = _relative(ctx, scope, mount.path)
            config = table.mounts[mount.path].config if mount.path in table.mounts else MountConfig()
            async with isolated(txn) as check, aclosing(_check_mount(ctx, txn, scope, mount, config)) as reported:
                async for finding in reported:
                    if not finding.path or (base + finding.path).startswith(ctx.data["prefix"]):
                        findings.append(_to_response(base, mount.engine.type, finding))
                    if len(findings) > limit:
                        return findings
            if check.is_skipped:
                findings.append(_to_response(base, mount.engine.type, _INCOMPLETE))
            await asyncio.sleep(0)
        return findings


def _describe_unmet(ctx: HandlerContext, unmet: Sequence[tuple[str, Finding]]) -> list[dict[str, Any]]:
    findings = []
    for type_, finding in unmet:
        path = finding.path.removeprefix(ctx.scope.path) or "sys/"
        if path.endswith("/") or path.startswith(ctx.data["prefix"]):
            findings.append(_to_response("", type_, replace(finding, path=path)))
    return findings


async def _describe(
    ctx: HandlerContext, txn: Transaction, inconsistent: Mapping[str, Inconsistency]
) -> list[dict[str, Any]]:
    """Return a finding for each inconsistent record in the request's namespace and its descendants."""
    findings = []
    for id_, found in inconsistent.items():
        scope, mount, record = await locate(txn, found.path)
        if ctx.scope.contains(scope) and _selected(ctx, scope, mount):
            # The records that a namespace's mount refers to are its own. Others may be an ancestor's.
            related = await related_records(txn, found) if ctx.scope.is_root or mount != "sys/" else []
            names = f"record {record}; related: {', '.join(related)}" if related else f"record {record}"
            finding = Finding("", f"{found.problem} ({names})", remedy(id_, found), invalid=True)
            findings.append(_to_response(_relative(ctx, scope, mount), "inconsistency", finding))
    return findings


async def _check_mount(
    ctx: HandlerContext, txn: Transaction, scope: Scope, mount: MountedEngine, config: MountConfig
) -> AsyncGenerator[Finding]:
    """Yield a mount's findings. A defect in its check becomes a finding, so that it does not hide the other mounts."""
    context = HandlerContext(
        operation=Operation.READ,
        path="",
        fields={},
        data={},
        now=ctx.now,
        random_bytes=ctx.random_bytes,
        options=mount.options,
        scope=scope,
        compute=ctx.compute,
        api_url=ctx.api_url,
        vault_mode=ctx.vault_mode,
        longest_ttl_s=ctx.longest_ttl_s,
        mount_ttl_s=config.default_lease_ttl_s,
        mount_max_ttl_s=config.max_lease_ttl_s,
    )
    assert mount.hooks.diagnose is not None
    view: StorageView = txn if isinstance(mount.engine, DiagnosesAcrossMounts) else txn.view(mount.view_prefix)
    try:
        async for finding in mount.hooks.diagnose(context, view):
            yield finding
    except HoldfastError:
        raise
    except Exception as error:  # noqa: BLE001  (a plug-in may raise anything, and its message may contain secrets)
        problem = f"the mount was not fully checked, because its check raised {type(error).__name__}"
        yield Finding("", problem, "report this as a bug in the plug-in", invalid=True)


def _relative(ctx: HandlerContext, scope: Scope, path: str) -> str:
    """Return a path of a descendant namespace as it is addressed from the request's namespace."""
    return scope.path.removeprefix(ctx.scope.path) + path


def _selected(ctx: HandlerContext, scope: Scope, folder: str) -> bool:
    """Return whether a path below a folder can begin with the requested prefix."""
    path, prefix = _relative(ctx, scope, folder), str(ctx.data["prefix"])
    return path.startswith(prefix) or prefix.startswith(path)


def _to_response(base: str, type_: str, finding: Finding) -> dict[str, Any]:
    return {
        "path": base + finding.path,
        "type": type_,
        "result": "fail" if finding.invalid else "warn",
        "problem": finding.problem,
        "remedy": finding.remedy,
    }
