"""The reference of metrics, from the node's Prometheus instruments and collectors."""

import importlib
import inspect
from annotationlib import Format, get_annotations
from collections.abc import Iterator
from typing import Any, Self

from prometheus_client.core import Metric
from support.checkout import ROOT, tracked

from holdfast.server.telemetry.metrics import CallMeter, Metrics
from holdfast.server.telemetry.vault_series import SERIES
from reference.markdown import page, prose, table

INTRODUCTION = """\
A node serves these metrics in Prometheus format at `/metrics` on the metrics port, and at
`/v1/sys/metrics?format=prometheus`, together with the standard `process_*` and `python_gc_*` metrics.
Some appear only on the leader, or only with replication or a seal provider.
[Monitoring](../operations/monitoring.md) suggests alerts."""


VAULT_NAMES = """\
## Vault's names
Timers are summaries in milliseconds. [Monitoring](../operations/monitoring.md#vaults-metric-names) lists the
differences from Vault, and the metrics that Holdfast does not serve."""


class Placeholder(float):
    """Replaces all node state, so that a collector declares its metrics without a running node."""

    def __getattr__(self, name: str) -> Self:
        return self

    def __call__(self, *_: Any) -> Self:
        return self

    def __getitem__(self, _key: object) -> Self:
        return self

    def __iter__(self) -> Iterator[Any]:
        return iter(())

    def __len__(self) -> int:
        return 0


def pages() -> dict[str, str]:
    """Return the page of all metrics, by file name."""
    rows = {}
    for family, labels in (*_registered(), *_collected()):
        if family.name.startswith("holdfast_"):
            name = family.name + ("_total" if family.type == "counter" else "")
            label_names = ", ".join(f"`{label}`" for label in labels)
            rows[name] = [f"`{name}`", family.type, label_names, prose(family.documentation)]
    columns = ["metric", "type", "labels", "description"]
    listing = table(columns, (rows[name] for name in sorted(rows)))
    vault_rows = (
        [f"`{name}`", series.kind, ", ".join(f"`{label}`" for label in series.labels.split()), series.description]
        for name, series in sorted(SERIES.items())
    )
    return {"metrics.md": page("Metrics", INTRODUCTION, listing, VAULT_NAMES, table(columns, vault_rows))}


def _registered() -> Iterator[tuple[Metric, tuple[str, ...]]]:
    for collector in Metrics(version="")._registry._collector_to_names:
        for family in collector.collect():
            yield family, getattr(family, "_labelnames", getattr(collector, "_labelnames", ()))


def _collected() -> Iterator[tuple[Metric, tuple[str, ...]]]:
    """Run every method in `server/` that yields metrics, other than those that `Metrics` registers itself."""
    for path in tracked("server/*.py"):
        if "Iterator[Metric]" not in path.read_text():
            continue
        module = importlib.import_module(".".join(["holdfast", *path.relative_to(ROOT).with_suffix("").parts]))
        for _, cls in inspect.getmembers(module, inspect.isclass):
            if cls.__module__ == module.__name__ and not issubclass(cls, CallMeter):
                for method in filter(inspect.isgeneratorfunction, vars(cls).values()):
                    if get_annotations(method, format=Format.STRING).get("return") == "Iterator[Metric]":
                        arguments = [Placeholder(1)] * method.__code__.co_argcount
                        yield from ((family, family._labelnames) for family in method(*arguments))
