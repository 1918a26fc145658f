"""`sys/restore-repair`: lists what a restore left to be repaired, and repairs or dismisses these findings.

A finding is deleted only once it is repaired, so a request can be repeated or interrupted.
"""

import shlex
from collections.abc import Callable, Sequence
from functools import partial

from holdfast.cluster.snapshot.amendments import UNCOMPARED_KEY
from holdfast.core.background.garbage_collection import remove_below
from holdfast.core.follow_up import Commit
from holdfast.core.imports.state import check_activated
from holdfast.core.leases import tombstones
from holdfast.core.leases.engine_calls import LeaseHooks
from holdfast.core.leases.expiration import any_left
from holdfast.core.leases.synchronous import claim, revoke_now
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable, mount_table
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
    records,
)
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.side_effects import NothingDone, SideEffect
from holdfast.core.recovery.merge.planning import NEW_NAME
from holdfast.core.recovery.restore.difference_repair import evaluate, listing_context, repair_difference
from holdfast.core.recovery.restore.differences import delete_difference
from holdfast.core.recovery.restore.passwords import PasswordRepair, RunSubrequest
from holdfast.core.recovery.restore.records import (
    DIFFERENCES,
    FOLDERS,
    LEASES,
    MOUNTS,
    PREFIX,
    Declarations,
    RetainedMount,
)
from holdfast.core.recovery.restore.report import UNCOMPARED, Action, load_finding, load_lease
from holdfast.core.recovery.restore.undone import UNDONE_FOLDERS
from holdfast.core.recovery.restore.undone_coverage import UNLISTED, dismiss_unlisted, lists_all_changes
from holdfast.core.recovery.restore.undone_report import UndoneReport, load_open_change
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, InvalidArgument, Sealed
from holdfast.storage.transaction import LIST_LIMIT_MAX, Transaction

_PAGE = 200
_BATCH_MAX = 100
_TIMEOUT_S = 8.0
_FOLDERS = (*FOLDERS, DIFFERENCES, *UNDONE_FOLDERS)

_MERGE_FIELDS = {
    "adopt_keys": Boolean("Add the later keys and versions of the selected differences.", default=False),
    "retire_revived": Boolean("Disable or revoke what the selected differences list as revived.", default=False),
    "recover_as": NEW_NAME,
}


class RepairEngine:
    """Serves `sys/restore-repair` in the root namespace, for all namespaces."""

    type = "restore-repair"
    help = "The credentials, passwords, keys and other objects that changed after a restored snapshot."
    sole_routes = ("", "apply", "dismiss")

    def __init__(
        self,
        plugins: Declarations,
        check_side_effects: Callable[[], None],
        role: Callable[[], ClusterRole],
        run_subrequest: RunSubrequest,
    ) -> None:
        self._run_subrequest = run_subrequest
        self._role = role
        self._plugins = plugins
        self._check_side_effects = check_side_effects

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        return [SystemMount("sys/restore-repair/", self, PREFIX)]

    def paths(self) -> Sequence[PathSpec]:
        after = {"after": Text("The `next` of the previous response. Repeat until that is empty.")}
        ids = {"ids": Texts("IDs from the list, in its order.", count_max=_BATCH_MAX, if_empty=IfEmpty.NOTHING)}
        read = OperationSpec(
            self._list, "List the findings, the differences, the undone changes, and the IDs of obsolete ones.", after
        )
        apply = OperationSpec(
            self._apply, "Repair findings. Each that remains has a warning.", ids | _MERGE_FIELDS, serialize=False
        )
        dismiss = OperationSpec(self._dismiss, "Delete findings, except those of leases, without repairing them.", ids)
        return (
            PathSpec("", {Operation.READ: read}, self.help, sudo=True, tree=True),
            PathSpec("apply", {Operation.UPDATE: apply}, apply.help, sudo=True, tree=True),
            PathSpec("dismiss", {Operation.UPDATE: dismiss}, dismiss.help, sudo=True, tree=True),
        )

    async def _list(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        ids = await _page(txn, ctx.data["after"])
        cursor = ids[-1] if len(ids) == _PAGE else ""
        if not cursor and await txn.get_in_clear(UNCOMPARED_KEY) is not None:
            ids.append(UNCOMPARED)
        findings = []
        obsolete = []
        differences = []
        changes = []
        undone = UndoneReport(ctx, txn)
        async for finding_id in paced(ids):
            folder, _, digest = finding_id.partition("/")
            if folder == DIFFERENCES:
                evaluation = await txn.unchecked(evaluate(self._plugins, listing_context(ctx.now), digest, txn))
                if evaluation is not None and evaluation.plan.remaining:
                    removal = await txn.unchecked(undone.find_removal(evaluation))
                    differences += [entry | {"removed_with": removal} for entry in evaluation.to_response(digest)]
                else:
                    obsolete.append(finding_id)
            elif folder in UNDONE_FOLDERS:
                if change := await txn.unchecked(load_open_change(txn, finding_id)):
                    changes.append(await undone.describe(finding_id, change))
                else:
                    obsolete.append(finding_id)
            elif finding := await txn.unchecked(load_finding(self._plugins, txn, finding_id)):
                fields = {"path": finding.subject.path, "kind": finding.subject.kind.value, "detail": finding.detail}
                findings.append({"id": finding_id, "action": finding.action.value, **fields})
            else:
                obsolete.append(finding_id)
        visible = {
            "changes": list(filter(None, changes)),
            "hidden_changes": changes.count(None),
            "lists_all_changes": await lists_all_changes(txn),
        }
        return Response(
            data={"findings": findings, "differences": differences, **visible, "obsolete": obsolete, "next": cursor}
        )

    async def _dismiss(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        for finding_id in ctx.data["ids"] or ():
            if finding_id == UNLISTED:
                await dismiss_unlisted(txn)
                continue
            if finding_id != UNCOMPARED and _folder_of(finding_id, "ids") in (LEASES, MOUNTS):
                raise InvalidArgument(
                    "a lease or its retained settings cannot be dismissed: repair them, or force the revocation",
                    field="ids",
                )
            folder, _, digest = finding_id.partition("/")
            if folder == DIFFERENCES:
                await delete_difference(txn, digest)
            else:
                _delete(txn, finding_id)
        return Response()

    async def _apply(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        ids = ctx.data["ids"] or ()
        folders = {finding_id: _folder_of(finding_id, "ids") for finding_id in ids if finding_id != UNCOMPARED}
        if ctx.data["recover_as"] and len(ids) != 1:
            raise InvalidArgument("recover_as names one key: send only its ID", field="ids")
        await check_activated(txn)
        self._check_side_effects()
        leases = [finding_id for finding_id in ids if folders.get(finding_id) == LEASES]

        async def finish(commit: Commit) -> Sequence[str]:
            warnings: list[str] = []
            for finding_id in ids:
                if folders.get(finding_id) == DIFFERENCES:
                    warnings += await repair_difference(self._plugins, ctx, finding_id.partition("/")[2], commit)
                elif folders.get(finding_id) in UNDONE_FOLDERS:
                    warnings += await commit(partial(_delete_if_repeated, finding_id))
                elif finding_id not in leases:
                    warnings += await self._repair(ctx, finding_id, commit)
            return [*warnings, *await self._revoke(ctx, leases, commit)] if leases else warnings

        return Response(follow_up=finish)

    async def _revoke(self, ctx: HandlerContext, ids: Sequence[str], commit: Commit) -> Sequence[str]:
        hooks = LeaseHooks(self._plugins.engines, ctx.random_bytes, self._check_side_effects)

        async def mark(txn: Transaction) -> list[str]:
            lease_ids = [lease.id for finding_id in ids if (lease := await load_lease(txn, finding_id))]
            await claim(hooks, txn, lease_ids, ctx.now)
            return lease_ids

        async def attempt(lease_ids: Sequence[str], txn: Transaction) -> list[str]:
            problems = await revoke_now(hooks, txn, lease_ids, ctx.now, timeout_s=_TIMEOUT_S)
            for finding_id in ids:
                if await load_lease(txn, finding_id) is None:
                    _delete(txn, finding_id)
            return [
                f"{lease_id} remains: its revocation failed ({problem}). Repair its connection or, as a last resort,"
                " delete its credential yourself and run"
                f" `holdfast lease revoke -prefix -force {shlex.quote(lease_id)}`"
                for lease_id, problem in problems.items()
            ]

        return await commit(partial(attempt, await commit(mark)))

    async def _repair(self, ctx: HandlerContext, finding_id: str, commit: Commit) -> Sequence[str]:
        """Repair one finding other than a lease, or return a warning."""
        password = PasswordRepair(self._plugins, ctx, finding_id, self._run_subrequest)
        path, outcome = await commit(partial(self._begin_repair, password, finding_id))
        if isinstance(outcome, SideEffect):
            self._check_side_effects()
            outcome = await password.finish(outcome, commit)
        return (f"{path} remains: {outcome}",) if outcome else ()

    async def _begin_repair(
        self, password: PasswordRepair, finding_id: str, txn: Transaction
    ) -> tuple[str, str | SideEffect]:
        """Return the finding's API path, and an outcome like that of `PasswordRepair.begin`."""
        await check_activated(txn)
        finding = await load_finding(self._plugins, txn, finding_id)
        if finding is None:
            _delete(txn, finding_id)
            return "", ""
        path = finding.subject.path
        if finding.action is Action.MANUAL:
            return path, finding.detail
        before = txn.savepoint()
        try:
            if finding.action is not Action.REMOVE:
                return path, await password.begin(txn)
            await self._remove_mount(txn, finding_id)
        except Sealed, Fatal:
            raise
        except (HoldfastError, NothingDone) as error:
            txn.roll_back(before)
            cause = error.error if isinstance(error, NothingDone) else error
            return path, cause.message
        _delete(txn, finding_id)
        return path, ""

    async def _remove_mount(self, txn: Transaction, finding_id: str) -> None:
        """Treat retained storage as a disabled mount's: every cluster revokes its leases, and it is then deleted."""
        retained = await records.find(txn, f"{PREFIX}/{finding_id}", RetainedMount)
        assert retained is not None
        prefix = retained.mount.prefix
        if self._role().primary is not None and not prefix.startswith(PREFIX):
            return  # the primary may have that mount, and a secondary removes its records by itself otherwise
        if self._role().primary is not None:  # a secondary does not collect what the mount table lists
            if await any_left(txn, f"mount/{retained.mount.uuid}"):
                raise FailedPrecondition("its leases are not revoked yet")
            await remove_below(txn, prefix, LIST_LIMIT_MAX)
            return
        table = await mount_table(txn, ROOT)  # its own namespace may not exist
        if prefix not in table.dropping:
            txn.put(ROOT.shared(MOUNTS_NAME), MountTable(table.mounts, (*table.dropping, prefix)).encode())
        if prefix.startswith("shared/"):  # so that another restore finds the unfinished removal
            tombstone = tombstones.Tombstone(
                path=retained.mount.path, mounts=(retained.mount.uuid,), is_replicated=True
            )
            tombstones.save(txn, prefix, tombstone)


async def _delete_if_repeated(change_id: str, txn: Transaction) -> Sequence[str]:
    if await load_open_change(txn, change_id):
        return (f"{change_id} remains: repeat the change yourself, or dismiss it",)
    _delete(txn, change_id)
    return ()


def _delete(txn: Transaction, finding_id: str) -> None:
    if finding_id == UNCOMPARED:
        txn.delete_in_clear(UNCOMPARED_KEY)
    else:
        txn.delete(f"{PREFIX}/{finding_id}")


def _folder_of(finding_id: str, field: str) -> str:
    folder, _, name = finding_id.partition("/")
    if folder not in _FOLDERS or not name or "/" in name:
        raise InvalidArgument(f"{field} must come from the list: read sys/restore-repair", field=field)
    return folder


async def _page(txn: Transaction, after: str) -> list[str]:
    ids: list[str] = []
    cursor = after.partition("/")[2]
    for folder in _FOLDERS[_FOLDERS.index(_folder_of(after, "after")) if after else 0 :]:
        if len(ids) < _PAGE:
            names = await txn.list(f"{PREFIX}/{folder}", after=cursor, limit=_PAGE - len(ids))
            ids += [f"{folder}/{name}" for name in names]
        cursor = ""
    return ids
