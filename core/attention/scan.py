"""Runs the attention checks of a mount or of the leases, for both the report and the gauges."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from holdfast.core.attention import skipped_work
from holdfast.core.identity import return_attempts
from holdfast.core.leases import store
from holdfast.core.leases.obligations import find_kept
from holdfast.core.mounts import table
from holdfast.core.mounts.scope import Scope
from holdfast.core.notifications import attention as subscriptions
from holdfast.core.plugin import Engine, Operation, StorageView
from holdfast.core.plugin.attention import GRACE, AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.bad_records import BadRecord, isolated
from holdfast.core.plugin.helpers.candidate_index import COMPLETE
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.recovery.restore.records import PREFIX as RESTORE_PREFIX
from holdfast.core.recovery.restore.records import Declarations
from holdfast.core.recovery.restore.report import attention_checks, lease_subject
from holdfast.proto.errors import Fatal, Unavailable
from holdfast.storage.transaction import Transaction

_WHOLE_MOUNT = Subject(Kind.MOUNT, "", (Operation.LIST, ""))
_PURGES = Subject(Kind.TASK, "sys/purge-hold", (Operation.READ, "sys/attention"))

_IN_INDEX = "/"
"""Begins a position in an index, whose order differs from that of its folder."""


@dataclass(frozen=True)
class Scan:
    """One check of one mount."""

    check: RecordCheck
    context: AttentionContext
    storage_prefix: str
    base: str
    """The path that the items' paths are relative to, from the root namespace."""
    number: int
    """Distinguishes the scans of one `base`."""

    async def run(self, txn: Transaction, after: str = "") -> AsyncGenerator[tuple[str, list[Item]]]:
        """Yield the position and the items of each record that follows the position `after`."""
        view = txn.view(self.storage_prefix)
        index = self.check.index
        is_scanning = bool(after) and not after.startswith(_IN_INDEX)
        if index is not None and not is_scanning and await view.get(index.state_path) == COMPLETE:
            async for name in scan_tree(view, index.folder, after.removeprefix(_IN_INDEX)):
                yield _IN_INDEX + name, await self._inspect(txn, view, name)
        elif self.check.path.endswith("/"):
            async for name in scan_tree(view, self.check.path, after if is_scanning else ""):
                yield name, await self._inspect(txn, view, name)
        else:
            yield "", await self._inspect(txn, view, "")

    async def run_on(self, txn: Transaction, names: Sequence[str]) -> AsyncGenerator[tuple[str, list[Item]]]:
        """Yield the name and the items of each of these records."""
        view = txn.view(self.storage_prefix)
        for name in names:
            yield name, await self._inspect(txn, view, name)

    async def find_candidates(self, txn: Transaction) -> list[str]:
        """Return the names of the records that `RecordCheck.is_candidate` accepts, or fails on."""
        is_candidate = self.check.is_candidate
        assert is_candidate is not None

        async def flag(_context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
            record = await view.get(self.check.path + name)
            if record is not None and is_candidate(record):
                yield Item(_WHOLE_MOUNT, Reason.UNCHECKED)

        scan = replace(self, check=replace(self.check, inspect=flag))
        return [position.removeprefix(_IN_INDEX) async for position, items in scan.run(txn) if items]

    async def _inspect(self, txn: Transaction, view: StorageView, name: str) -> list[Item]:
        """Check one record. A failure becomes an item, so that it hides neither itself nor the other records."""
        mark = txn.read_mark()
        problem = "a record cannot be read: run `holdfast operator diagnose`"
        try:
            async with isolated(txn):
                return [item async for item in self.check.inspect(self.context, view, name)]
        except BadRecord:
            pass
        except Unavailable, Fatal:
            raise
        except Exception as error:  # noqa: BLE001  (a plugin may raise anything, and its message may contain secrets)
            problem = f"the plugin's check raised {type(error).__name__}"
        finally:
            txn.discard_reads(mark)  # the transaction would retain every record
        return [Item(_WHOLE_MOUNT, Reason.UNCHECKED, last_error=problem)]


class MountChecks:
    """The checks that the plugins declare."""

    def __init__(
        self, engines: Mapping[str, Engine], methods: Mapping[str, Engine], explain_purge_hold: Callable[[], str]
    ) -> None:
        self._explain_purge_hold = explain_purge_hold
        self.declarations = Declarations(engines, methods)
        self._checks = {
            (kind, name): hooks.attention
            for kind, plugins in ((table.Kind.SECRET, engines), (table.Kind.AUTH, methods))
            for name, hooks in hooks_by_type(plugins).items()
        }

    def cluster_scans(self, txn: Transaction, now: datetime) -> Sequence[Scan]:
        """Return the scans of all namespaces: overdue revocations, what a restore has left, and stalled work."""
        checks = [
            (store.LEASES_PREFIX, RecordCheck(index, partial(_inspect_lease, txn, index)))
            for index in ("irrevocable/", "revoke/")
        ]
        checks += [(RESTORE_PREFIX, check) for check in attention_checks(self.declarations, txn)]
        checks.append((skipped_work.PREFIX, skipped_work.CHECK))
        checks.append((subscriptions.PREFIX, subscriptions.CHECK))
        checks.append((return_attempts.PREFIX, return_attempts.attention_check(txn)))
        if reason := self._explain_purge_hold():
            checks.append((skipped_work.PREFIX, RecordCheck("", partial(_report_hold, reason))))
        return [Scan(check, AttentionContext(now), prefix, "", number) for number, (prefix, check) in enumerate(checks)]

    def scans(self, system: AttentionContext, scope: Scope, path: str, mount: table.Mount) -> Sequence[Scan]:
        """Return the scans of a mount. system: has the system's TTLs."""
        context = AttentionContext(
            system.now,
            default_ttl_s=mount.config.default_lease_ttl_s or system.default_ttl_s,
            max_ttl_s=mount.config.max_lease_ttl_s or system.max_ttl_s,
        )
        return [
            Scan(check, context, mount.records(scope), scope.path + path, number)
            for number, check in enumerate(self._checks.get((mount.kind, mount.type), ()))
            if check.applies(mount.options)
        ]


async def _inspect_lease(
    txn: Transaction, index: str, context: AttentionContext, view: StorageView, name: str
) -> AsyncIterator[Item]:
    lease_id = await store.read_index(view, index + name)
    lease = None if lease_id is None else await store.load(view, lease_id)
    if lease is not None and (kept := find_kept(lease)) is not None:
        detail = f"the credentials of the disabled mount are kept to remove {kept.obligation.description}"
        yield Item(await lease_subject(txn, lease), Reason.NOT_REVOKED, last_error=lease.problem, detail=detail)
        return
    if lease is None or not (lease.tries or lease.due <= context.now - GRACE):
        return
    subject = await lease_subject(txn, lease)
    due = lease.expires if lease.expires <= context.now else None  # the time of an early revocation is not stored
    yield Item(subject, Reason.NOT_REVOKED, due, lease.problem)


async def _report_hold(reason: str, _context: AttentionContext, _view: StorageView, _name: str) -> AsyncIterator[Item]:
    yield Item(_PURGES, Reason.HELD, detail=f"purges, tidying and the pruning of backups wait, because {reason}")
