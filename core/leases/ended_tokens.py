"""What ends with a token: the tokens made with it, its leases, its cubbyhole. None of it can be used from the moment of
the revocation on; here it is cleared away, a bounded piece at a time, from a queue that the revocation put it into.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from datetime import datetime

from holdfast.core.background.garbage_collection import remove_below
from holdfast.core.background.throttle import make_way
from holdfast.core.leases import expiration
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.tokens import store
from holdfast.core.tokens.cubbyhole import cubbyhole_of
from holdfast.core.tokens.store import Known, tokens_prefix
from holdfast.core.wrapping import wrapping_prefix
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.transaction import Transaction

CHILDREN, RECORDS, TOKENS = 40, 100, 20
"""How many child tokens and records of a cubbyhole one piece removes, and how many tokens without either."""

ROOM_BYTES = MAX_BATCH_BYTES // 4
"""A piece that writes as much takes up no further token: what one of them leaves at most still fits."""

SCOPES = 100
"""How many namespaces one piece looks into at most."""

KEPT = 1000
"""How many tokens' and namespaces' places are remembered; what is forgotten is begun anew."""


class EndedTokens:
    """Where the leader stands: which namespace has its turn, which token of each, and how far it is with a token's
    leases. All have their turns, so that nobody's tokens wait for those of others, however many these are or leave."""

    def __init__(self) -> None:
        self._turn = self._empty = 0
        self.all_clear = False
        """Whether every namespace was looked into since the round began, and nothing was found."""
        self._token: dict[str, str] = {}
        self._after: dict[str, str] = {}
        self._next: Callable[[], object] = _nothing

    async def piece(self, txn: Transaction, now: datetime) -> bool:
        """Clear away a piece of what ended tokens left in one namespace. Returns whether there may be more at once."""
        self._next = _nothing
        table = await stored_namespaces(txn)
        paths = sorted(["", *table.by_path])
        for _ in range(min(SCOPES, len(paths))):
            scope = table.scope(paths[self._turn % len(paths)])
            self._turn = (self._turn + 1) % len(paths)
            assert scope is not None, "a namespace of the table"
            if await self._piece_of(txn, scope, now):
                self.begin_round()
                return True
            self._empty += 1
        self.all_clear = self._empty >= len(paths)
        return False

    def begin_round(self) -> None:
        """Something may have ended since: look into all namespaces again."""
        self._empty, self.all_clear = 0, False

    def done(self) -> None:
        """The piece is committed; without that it is done again."""
        self._next()

    async def _piece_of(self, txn: Transaction, scope: Scope, now: datetime) -> bool:
        view = txn.view(tokens_prefix(scope))
        names = await view.list("ended", after=self._token.get(scope.uuid, ""), limit=TOKENS)
        if not names and self._token.pop(scope.uuid, ""):
            names = await view.list("ended", limit=TOKENS)
        for turn, token_hash in enumerate(names, 1):
            await make_way(turn)
            self._remember(self._token, scope.uuid, token_hash)
            if not await self._clear(txn, scope, token_hash, now) or txn.written_bytes >= ROOM_BYTES:
                break
        return bool(names)

    def _remember(self, places: dict[str, str], key: str, place: str) -> None:
        if len(places) >= KEPT:
            places.clear()
        places[key] = place

    async def _clear(self, txn: Transaction, scope: Scope, token_hash: str, now: datetime) -> bool:
        """Returns whether that was all, so that the piece may hold more."""
        view = txn.view(tokens_prefix(scope))
        children = await view.list(f"child/{token_hash}", limit=CHILDREN)
        for turn, child in enumerate(children, 1):
            await make_way(turn)
            entry = await store.entry_at(view, child)
            if entry is not None:
                await store.revoke(view, Known(child, entry, scope))
            view.delete(f"child/{token_hash}/{child}")
        records = await remove_below(txn, cubbyhole_of(scope, token_hash), RECORDS)
        after = await expiration.mark_page(txn, f"token/{token_hash}", now, after=self._after.get(token_hash, ""))
        if after:
            self._next = functools.partial(self._remember, self._after, token_hash, after)
        else:
            self._next = functools.partial(self._after.pop, token_hash, "")
        if children or records or after:
            return False
        wrapped = f"{wrapping_prefix(scope)}/{token_hash}"
        if await txn.get(wrapped) is not None:  # it was revoked, or has ended, and nobody unwrapped it
            txn.delete(wrapped)
        view.delete(f"ended/{token_hash}")
        return True


def _nothing() -> None:
    pass
