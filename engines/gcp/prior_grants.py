"""The roles that a service account had before a static account named them. They are never revoked.

prior-grants/<digest of the email address>   the bindings as HCL
"""

import hashlib

from msgspec.structs import replace

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.obligations import pending_deletions
from holdfast.engines.gcp.records import STATIC, Account, PendingDeletion

FOLDER = "prior-grants"


async def load(view: StorageView, email: str) -> str:
    """Return a service account's prior bindings."""
    return (await view.get(_path(email)) or b"").decode()


async def exclude(view: StorageView, deletion: PendingDeletion) -> PendingDeletion:
    """Return a deletion without the prior bindings, unless it deletes the account."""
    prior = "" if deletion.whole else await load(view, deletion.email)
    return replace(deletion, bindings=bindings.subtract(deletion.bindings, prior)) if prior else deletion


async def find_managed(view: StorageView, email: str) -> str:
    """Return the bindings that this mount may have granted to a service account."""
    accounts = [one async for _, one in stored_records(view, STATIC, Account) if one.email.lower() == email.lower()]
    named = [one.bindings for one in accounts] + [one.bindings for one in await pending_deletions(view, email)]
    return bindings.subtract("\n".join(named), await load(view, email))


async def update(view: StorageView, email: str, *, checked: str, found: str) -> None:
    """Store which of the checked bindings existed. A concurrent write may have granted some of them."""
    found = bindings.subtract(found, await find_managed(view, email))
    others = bindings.subtract(await load(view, email), checked)
    if found or others:
        view.put(_path(email), f"{others}\n{found}".encode())
    else:
        view.delete(_path(email))


def _path(email: str) -> str:
    return f"{FOLDER}/{hashlib.sha256(email.lower().encode()).hexdigest()}"
