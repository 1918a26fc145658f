"""The stored clients.

A month's folder has a marker for each client, which makes adding idempotent, and the clients themselves in pages, so
that a report reads few records. Only the last page changes.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Sequence
from datetime import datetime

import msgspec

from holdfast.core.client_count.settings import Month, Settings, load_settings, month_of
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin.names import all_names
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

PREFIX = ROOT.local("client-count")

PAGE_CLIENTS = 200
"""The number of clients in a full page, and the most that one transaction adds or deletes."""

ENTITY, NON_ENTITY, ACME = "entity", "non-entity-token", "pki-acme"
"""Vault's names for the types of clients. The ID of an ACME client begins with its type."""


class Client(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A client's first request in a month. Times are Unix seconds."""

    id: str
    is_entity: bool
    namespace_id: str
    mount_accessor: str
    token_created_s: int
    first_used_s: int

    @property
    def type(self) -> str:
        """ENTITY, NON_ENTITY or ACME."""
        if self.is_entity:
            return ENTITY
        return ACME if self.id.startswith(f"{ACME}.") else NON_ENTITY


class _Page(msgspec.Struct, frozen=True):
    number: int = 0
    clients: tuple[Client, ...] = ()
    format: int = FORMAT


async def add_clients(txn: Transaction, clients: Sequence[Client], month: Month) -> None:
    """Store those clients that are new in a month, unless counting is disabled."""
    settings = await load_settings(txn)
    if not settings.is_enabled:
        return
    folder = f"{PREFIX}/{settings.folder(month)}"
    stored = page = await _read_page(txn, f"{folder}/last")
    for client in clients:
        marker = f"{folder}/client/{hashlib.sha256(client.id.encode()).hexdigest()[:32]}"
        if await txn.get(marker) is None:
            txn.put(marker, b"")
            if len(page.clients) == PAGE_CLIENTS:
                txn.put(f"{folder}/page/{page.number}", msgspec.msgpack.encode(page))
                page = _Page(page.number + 1)
            page = _Page(page.number, (*page.clients, client))
    if page is not stored:
        txn.put(f"{folder}/last", msgspec.msgpack.encode(page))


async def read_clients(txn: Transaction, settings: Settings, month: Month) -> AsyncIterator[Sequence[Client]]:
    """Yield a month's clients in pages. Clients that are added meanwhile do not make the transaction conflict."""
    folder = f"{PREFIX}/{settings.folder(month)}"
    last = await txn.unchecked(_read_page(txn, f"{folder}/last"))
    for number in range(last.number):
        yield (await txn.unchecked(_read_page(txn, f"{folder}/page/{number}"))).clients
        await asyncio.sleep(0)
    yield last.clients


async def stored_months(txn: Transaction, settings: Settings, now: datetime) -> list[Month]:
    """Return the retained months that have clients, oldest first."""
    folders = await txn.unchecked(all_names(txn, PREFIX))
    return [month for month in settings.retained(now) if f"{settings.folder(month)}/" in folders]


async def delete_obsolete(txn: Transaction, purge_time: datetime | None) -> None:
    """Delete some records of a month that has expired or was discarded. Write nothing if there is none."""
    settings = await load_settings(txn)
    for name in await all_names(txn, PREFIX):
        month, folder = int(name.partition("-")[0]), f"{PREFIX}/{name.removesuffix('/')}"
        is_retained = purge_time is None or month >= month_of(purge_time) - settings.retention_months
        if is_retained and name == f"{settings.folder(month)}/":
            continue
        txn.delete(f"{folder}/last")
        for part in ("page", "client"):
            for record in await txn.list(f"{folder}/{part}", limit=PAGE_CLIENTS):
                txn.delete(f"{folder}/{part}/{record}")
        return


async def _read_page(txn: Transaction, path: str) -> _Page:
    return decode_record(await txn.get(path), _Page, "a page of the client count") or _Page()
