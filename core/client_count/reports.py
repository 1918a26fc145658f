"""Builds Vault's reports of distinct clients by namespace, auth method and month."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.core.client_count.labels import Labels
from holdfast.core.client_count.settings import Month, Settings, format_time, start_of
from holdfast.core.client_count.store import ACME, ENTITY, NON_ENTITY, Client, read_clients
from holdfast.storage.transaction import Transaction


class Tally:
    """Distinct clients. One that used several auth methods counts once in its namespace, and once in each method."""

    def __init__(self) -> None:
        self._ids: defaultdict[str, set[str]] = defaultdict(set)
        self._mount_ids: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        self._namespaces: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._mounts: defaultdict[str, defaultdict[str, Counter[str]]] = defaultdict(lambda: defaultdict(Counter))

    def add(self, client: Client) -> bool:
        """Count a client, and return whether it is new."""
        namespace, accessor = client.namespace_id, client.mount_accessor
        if client.id not in (ids := self._mount_ids[namespace, accessor]):
            ids.add(client.id)
            self._mounts[namespace][accessor][client.type] += 1
        if is_new := client.id not in self._ids[namespace]:
            self._ids[namespace].add(client.id)
            self._namespaces[namespace][client.type] += 1
        return is_new

    def by_namespace(self, labels: Labels) -> list[dict[str, Any]]:
        """Return the namespaces and their mounts, those with the most clients first."""
        return _largest_first(
            {
                "namespace_id": namespace,
                "namespace_path": labels.namespace_path(namespace),
                "counts": _counts(counts),
                "mounts": _largest_first(
                    {"mount_path": path, "mount_type": type_, "counts": _counts(of_mount)}
                    for accessor, of_mount in self._mounts[namespace].items()
                    for path, type_ in [labels.mount(namespace, accessor)]
                ),
            }
            for namespace, counts in self._namespaces.items()
        )

    def summary(self, labels: Labels) -> dict[str, Any]:
        """Return the total and the namespaces, which are null without clients."""
        namespaces = self.by_namespace(labels)
        return {"counts": total_of(namespaces) if namespaces else None, "namespaces": namespaces or None}


async def count_months(
    txn: Transaction, settings: Settings, months: Iterable[Month], labels: Labels
) -> tuple[list[dict[str, Any]], dict[Month, dict[str, Any]]]:
    """Return the namespaces of the whole period, and the report of each month that has clients."""
    period, reports = Tally(), {}
    for month in months:
        active, new = Tally(), Tally()
        async for page in read_clients(txn, settings, month):
            for client in page:
                if labels.is_visible(client.namespace_id):
                    active.add(client)
                    if period.add(client):
                        new.add(client)
        if (summary := active.summary(labels))["counts"]:
            reports[month] = {**empty_month(month), **summary, "new_clients": new.summary(labels)}
    return period.by_namespace(labels), reports


def empty_month(month: Month) -> dict[str, Any]:
    """Return the report of a month without clients."""
    return {"timestamp": format_time(start_of(month)), "counts": None, "namespaces": None, "new_clients": None}


def total_of(namespaces: Iterable[Mapping[str, Any]]) -> dict[str, int]:
    """Return the sum of the namespaces' counts."""
    counts = [namespace["counts"] for namespace in namespaces]
    return {name: sum(one[name] for one in counts) for name in _counts(Counter())}


def _counts(by_type: Counter[str]) -> dict[str, int]:
    return {
        "entity_clients": by_type[ENTITY],
        "non_entity_clients": by_type[NON_ENTITY],
        "clients": by_type.total(),
        "secret_syncs": 0,
        "acme_clients": by_type[ACME],
    }


def _largest_first(items: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    return sorted(items, key=lambda item: -item["counts"]["clients"])
