"""Makes the response to a revocation by prefix account for the other clusters of performance replication.

The request revokes only this cluster's leases. Revoking everywhere was rejected: operators use a prefix to clear one
region, and that must not end the credentials of the others.
"""

from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Protocol

from msgspec.structs import replace

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.follow_up import Commit, FollowUpFailed
from holdfast.core.leases import prefixes, store
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Response
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

_EXAMINED_MAX = 100
_BARRIER_TIMEOUT_S = 2.0
_RECONNECT = (
    "A cluster answers only while replication is connected: see `holdfast operator replication status`, then use"
    " `update-primary -performance` on a detached secondary, or `revoke-secondary` for a lost one"
)


class OtherClusters(Protocol):
    """The other clusters that issue leases. `LeaseQueries` documents the methods."""

    def clusters(self) -> Mapping[str, str]: ...

    async def ask(self, prefix: str, mounts: Mapping[str, str]) -> Mapping[str, bool | None]: ...


async def is_local(txn: Transaction, prefix: str, mounts: Mapping[str, str]) -> bool:
    """Return whether a prefix reaches only local mounts, whose data no other cluster shares."""
    table = await find_mount_table(txn, (await stored_namespaces(txn)).locate("", f"{prefix}/").scope)
    known = {} if table is None else table.by_uuid
    return bool(mounts) and all(uuid in known and known[uuid].local for uuid in mounts)


def with_warning(ctx: HandlerContext, response: Response, others: OtherClusters) -> Response:
    """Return a response that names the clusters that the request neither covers nor checks."""
    names = ", ".join(sorted(others.clusters().values()))
    warning = f"this covers only the leases and tokens of this cluster: repeat it on {names}"
    status = HTTPStatus.ACCEPTED.value if ctx.vault_api else 0
    return replace(response, warnings=(*response.warnings, warning), status=status)


def with_confirmation(response: Response, others: OtherClusters, prefix: str, mounts: Mapping[str, str]) -> Response:
    """Return a response that succeeds only if no other cluster has leases under the prefix."""

    async def confirm(commit: Commit) -> Sequence[str]:
        warnings = () if response.follow_up is None else await response.follow_up(commit)
        answers = await others.ask(prefix, mounts)
        pending = [
            f"{name} {'may still have some' if answer else 'did not answer'}"
            for name, answer in sorted(answers.items())
            if answer is not False
        ]
        if pending:
            advice = f". {_RECONNECT}" if None in answers.values() else ""
            raise FollowUpFailed(
                f"this cluster's leases under the prefix are revoked, but {', and '.join(pending)}: repeat the"
                f" request there{advice}. To judge only this cluster, send local=true, or run the command with -local"
                " or HOLDFAST_REVOKE_LOCAL=true"
            )
        return warnings

    return replace(response, follow_up=confirm)


async def may_have_leases(
    consensus: Consensus, barrier: Callable[[], Barrier], prefix: str, mounts: Mapping[str, str]
) -> bool:
    """Answer another cluster's query. The answer is True if there is too much to search, or a record is unreadable."""
    await consensus.read_barrier(timeout_s=_BARRIER_TIMEOUT_S)
    txn = Transaction(consensus, barrier())
    try:
        ids = await prefixes.find_ids(txn, prefix, mounts, _EXAMINED_MAX)
        entries = [await store.load(txn.view(LEASES_PREFIX), lease_id) for lease_id in ids or ()]
    except BadRecord:
        return True
    return ids is None or any(entry is not None and entry.is_outstanding() for entry in entries)
