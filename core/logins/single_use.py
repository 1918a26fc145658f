"""Lets each pending login, such as an OIDC `state`, be completed once (`Login.single_use`).

local/used-logins/<window>/<hash>   empty; <window> is a Unix time by which the login has expired

The records are local to the cluster, so a secondary completes logins without its primary. Each login removes a few
expired records, which bounds their number without background work.
"""

import hashlib
from datetime import datetime

from holdfast.core.mounts.scope import ROOT
from holdfast.core.request import SingleUse
from holdfast.proto.errors import Unauthenticated
from holdfast.storage.transaction import Transaction

PREFIX = ROOT.local("used-logins")

WINDOW_S = 300
"""Records are grouped by expiry into windows of this length, and kept one more window in case clocks differ."""

_REMOVED_MAX = 8


async def consume(txn: Transaction, proof: SingleUse, now: datetime) -> None:
    """Record a login as completed. Raise Unauthenticated if it was completed before."""
    view = txn.view(PREFIX)
    path = f"{(proof.expires // WINDOW_S + 2) * WINDOW_S}/{hashlib.sha256(proof.key.encode()).hexdigest()}"
    if await view.get(path) is not None:
        raise Unauthenticated("this login was already completed: start a new login")
    view.put(path, b"")
    with view.listings(checked=False):  # concurrent logins remove the same expired records
        oldest = min((int(name.removesuffix("/")) for name in await view.list("")), default=None)
        if oldest is not None and oldest < now.timestamp():
            for name in await view.list(str(oldest), limit=_REMOVED_MAX):
                view.delete(f"{oldest}/{name}")
