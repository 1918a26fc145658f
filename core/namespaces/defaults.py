"""The initial data of every namespace, including the root."""

from collections.abc import Callable, Mapping

from holdfast.core import tokens
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Mount, MountTable
from holdfast.storage.transaction import Transaction


def initialize_namespace(
    txn: Transaction, scope: Scope, mounts: Mapping[str, Mount], random_bytes: Callable[[int], bytes]
) -> None:
    """Store a namespace's initial mount table and token salt."""
    txn.put(scope.shared(MOUNTS_NAME), MountTable(mounts).encode())
    tokens.create_salt(txn.view(tokens.tokens_prefix(scope)), random_bytes)
