"""The drill state (`cluster/drill.py`) as requests and background jobs see it."""

from collections.abc import Awaitable

from holdfast.cluster.drill import DRILL_KEY, rejected_in_drill
from holdfast.storage.transaction import Transaction


def is_drill(txn: Transaction) -> Awaitable[bool]:
    """Return whether the cluster is in a drill. Its end drops the cached values that depend on this, on every node."""
    return txn.exists_in_clear(DRILL_KEY)


async def check_not_drill(txn: Transaction, restriction: str) -> None:
    """Raise FailedPrecondition in a drill. restriction: what the cluster does not do, as in `rejected_in_drill`."""
    if await is_drill(txn):
        raise rejected_in_drill(restriction)
