"""Exports each client of a period once, with its entity as it is now, in Vault's JSON and CSV formats."""

import csv
import io
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.core.client_count.labels import Labels
from holdfast.core.client_count.settings import Month, Settings, format_time
from holdfast.core.client_count.store import Client, read_clients
from holdfast.core.identity import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.membership import groups_of
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

EXPORT_MAX = 100_000
"""The most clients in one export, which is built in memory."""

_COLUMNS = (
    *("entity_name", "entity_alias_name", "client_id", "client_type", "local_entity_alias", "namespace_id"),
    *("namespace_path", "mount_accessor", "mount_path", "mount_type", "token_creation_time", "client_first_used_time"),
)


async def export_records(
    txn: Transaction, settings: Settings, months: Iterable[Month], labels: Labels
) -> list[dict[str, Any]]:
    """Return a record for each client, from the first month in which it was active. Raises InvalidArgument."""
    clients: dict[str, Client] = {}
    for month in months:
        async for page in read_clients(txn, settings, month):
            for client in page:
                if labels.is_visible(client.namespace_id):
                    clients.setdefault(client.id, client)
            if len(clients) > EXPORT_MAX:
                raise InvalidArgument(
                    f"the export would have over {EXPORT_MAX} clients: select fewer months, or one namespace",
                    field="start_time",
                )
    return [await txn.unchecked(_record(txn, client, labels)) async for client in paced(clients.values())]


async def encode_json(records: Sequence[Mapping[str, Any]]) -> bytes:
    """Return one JSON object on each line."""
    return b"".join([msgspec.json.encode(record) + b"\n" async for record in paced(records)])


async def encode_csv(records: Sequence[Mapping[str, Any]]) -> bytes:
    """Return a table with a column for each item of a list or map, such as `policies.0`."""
    rows = [dict(_flatten(record)) async for record in paced(records)]
    text, names = io.StringIO(), {name async for row in paced(rows) for name in row}
    writer = csv.DictWriter(text, [*_COLUMNS, *sorted(names.difference(_COLUMNS))], lineterminator="\n")
    writer.writeheader()
    async for row in paced(rows):
        writer.writerow(row)
    return text.getvalue().encode()


def _flatten(record: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for name, value in record.items():
        if isinstance(value, dict | list):
            items = value.items() if isinstance(value, dict) else enumerate(value)
            yield from ((f"{name}.{key}", item) for key, item in items)
        else:
            yield name, str(value).lower() if isinstance(value, bool) else value


async def _record(txn: Transaction, client: Client, labels: Labels) -> dict[str, Any]:
    scope, accessor = labels.scopes.get(client.namespace_id), client.mount_accessor
    entity, groups = None, list[str]()
    if client.is_entity and scope is not None:
        directory = Directory(txn.view(identity_prefix(scope)))
        if (entity := await directory.entity(client.id)) is not None:
            groups = sorted(group.id for part in await groups_of(directory, entity.groups) for group in part)
    alias = next((alias for alias in entity.aliases if alias.mount_accessor == accessor), None) if entity else None
    path, type_ = labels.mounts.get((client.namespace_id, accessor), ("", ""))
    return {
        "entity_name": entity.name if entity else "",
        "entity_alias_name": alias.name if alias else "",
        "local_entity_alias": False,
        "client_id": client.id,
        "client_type": client.type,
        "namespace_id": client.namespace_id,
        "namespace_path": labels.namespace_path(client.namespace_id),
        "mount_accessor": accessor,
        "mount_type": type_,
        "mount_path": path,
        "token_creation_time": format_time(datetime.fromtimestamp(client.token_created_s, UTC)),
        "client_first_used_time": format_time(datetime.fromtimestamp(client.first_used_s, UTC)),
        "policies": sorted(entity.policies) if entity else [],
        "entity_metadata": entity.metadata if entity else {},
        "entity_alias_metadata": alias.metadata if alias else {},
        "entity_alias_custom_metadata": alias.custom_metadata if alias else {},
        "entity_group_ids": groups,
    }
