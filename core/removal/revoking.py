"""What the leader's two jobs share: removals (`job.py`) and deleted entities (`deletions.py`)."""

from collections.abc import Sequence

from holdfast.core.leases import expiration
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.removal.holdings import Token
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import global_store, store
from holdfast.core.tokens.store import AuthenticatedToken
from holdfast.storage.transaction import Transaction

IDLE_S = 1.0
TIMEOUT_S = 10.0


def pages[T](items: Sequence[T]) -> list[Sequence[T]]:
    """Split items into the portions that one write revokes."""
    return [items[start : start + expiration.PAGE] for start in range(0, len(items), expiration.PAGE)]


async def find_scope(txn: Transaction, namespace_id: str) -> Scope | None:
    """Return the namespace with an ID, or None if it was deleted."""
    namespaces = await stored_namespaces(txn)
    path = "" if namespace_id == ROOT.id else namespaces.paths_by_id.get(namespace_id)
    return None if path is None else namespaces.scope(path)


def select_revocable(tokens: Sequence[Token], *, is_secondary: bool) -> list[Token]:
    """Return the tokens that this cluster revokes. A secondary leaves the replicated ones to the primary."""
    return [token for token in tokens if not (token.is_global and is_secondary)]


async def revoke_tokens(txn: Transaction, tokens: Sequence[Token]) -> None:
    """Revoke those tokens that still exist, with their descendants."""
    for position, token in enumerate(tokens, 1):
        await throttle(position)
        view = global_store.view_of(txn, token.scope) if token.is_global else txn.view(store.tokens_prefix(token.scope))
        if (entry := await store.entry_at(view, token.hash)) is not None:
            revoke = global_store.revoke if token.is_global else store.revoke
            await revoke(view, AuthenticatedToken(token.hash, entry))
