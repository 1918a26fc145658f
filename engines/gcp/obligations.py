"""The GCP engine's obligations, each of which has a `PendingDeletion` as its target."""

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.helpers.due_index import delete_entries, find_entries
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.obligations import Obligation, ObligationStore
from holdfast.core.plugin.records import find
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.keys import fingerprint
from holdfast.engines.gcp.records import CONFIG, DOOMED, ROLESETS, STATIC, Account, Config, PendingDeletion


class _LegacyQueue:
    """Implements `LegacyQueue`."""

    async def names(self, view: StorageView) -> list[str]:
        return [name async for name in scan(view, DOOMED)]

    async def load(self, view: StorageView, name: str) -> Obligation | None:
        deletion = await find(view, f"{DOOMED}/{name}", PendingDeletion)
        if deletion is None:
            return None
        due, problem = min((await find_entries(view, DOOMED, name)).items(), default=(0, ""))
        return _to_obligation(deletion, due, problem)

    async def delete(self, view: StorageView, name: str) -> None:
        if await view.get(f"{DOOMED}/{name}") is not None:
            view.delete(f"{DOOMED}/{name}")
            await delete_entries(view, DOOMED, name)


OBLIGATIONS = ObligationStore("gcp", _LegacyQueue())


async def schedule_deletion(view: StorageView, name: str, deletion: PendingDeletion, at: float) -> None:
    """Store the obligation to perform a deletion at a Unix time."""
    await OBLIGATIONS.save(view, name, _to_obligation(deletion, at))


async def pending_deletions(view: StorageView, email: str) -> list[PendingDeletion]:
    """Return the deletions that concern a service account."""
    return [to_deletion(one) async for _, one in OBLIGATIONS.load_all(view) if one.account.lower() == email.lower()]


def to_deletion(obligation: Obligation) -> PendingDeletion:
    """Return the deletion that fulfills an obligation."""
    times = {"search_until": obligation.search_until, "writing_until": obligation.writing_until}
    return msgspec.convert(obligation.target | times, PendingDeletion)


def _to_obligation(deletion: PendingDeletion, due: float, problem: str = "") -> Obligation:
    target = msgspec.to_builtins(deletion)
    return Obligation(
        description=_describe(deletion),
        search_until=target.pop("search_until"),
        writing_until=target.pop("writing_until"),
        target=target,
        account=deletion.email,
        due=due,
        problem=problem,
    )


def _describe(deletion: PendingDeletion) -> str:
    if deletion.whole:
        return f"the service account {deletion.email}"
    parts = sorted({role for roles in bindings.read(deletion.bindings).values() for role in roles})
    if deletion.key:
        parts.append(f"the key {deletion.key_id}" if deletion.key_id else "a key")
    return f"{', '.join(parts) or 'the bindings'} of {deletion.email}"


async def is_in_use(obligation: Obligation, view: StorageView) -> bool:
    """Implement `Removals.is_in_use`. Every deletion spares the bindings that are in use."""
    deletion = to_deletion(obligation)
    keys = [account.private_key async for _, account in _accounts(view) if account.email == deletion.email]
    config = await find(view, CONFIG, Config)
    if config is not None and config.credentials.client_email == deletion.email:
        keys.append(config.credentials.private_key)
    return any(deletion.whole or (key and fingerprint(key) == deletion.key) for key in keys)


async def describe_in_use(view: StorageView) -> AsyncIterator[str]:
    """Implement `Removals.describe_in_use`."""
    async for path, account in _accounts(view):
        granted = bindings.read(account.bindings)
        parts = [f"{role} on {resource}" for resource, roles in granted.items() for role in roles]
        if account.private_key:
            parts.append(f"the key {account.private_key_id}")
        if path.startswith(ROLESETS):
            yield f"the service account {account.email} in {path}, with {', '.join(parts)}"
        elif parts:
            yield f"{', '.join(parts)} of {account.email} in {path}"
    if (config := await find(view, CONFIG, Config)) is not None:
        yield f"the key {config.credentials.private_key_id} of {config.credentials.client_email} in config"


async def _accounts(view: StorageView) -> AsyncIterator[tuple[str, Account]]:
    for folder in (ROLESETS, STATIC):
        async for name, account in stored_records(view, folder, Account):
            yield f"{folder}/{name}", account
