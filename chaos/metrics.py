"""What a node's metrics port says (Prometheus' text), as a monitoring system would ask it."""

from __future__ import annotations

import urllib.request

from holdfast.chaos.world import Node, World
from holdfast.common.tls import client_context

TIMEOUT_S = 3.0


def scrape(world: World, node: Node) -> dict[str, float]:
    """Every sample of a node by its name and labels, as written. Raises OSError when it does not answer."""
    context = client_context(cafile=str(world.cluster.certs_dir / "ca.crt"))
    url = f"https://{node.metrics_address}/metrics"
    with urllib.request.urlopen(url, context=context, timeout=TIMEOUT_S) as page:
        return samples(page.read().decode())


def samples(text: str) -> dict[str, float]:
    """The samples in a page of metrics."""
    found = {}
    for line in text.splitlines():
        if line and not line.startswith("#"):
            name, _, value = line.rpartition(" ")
            found[name] = float(value)
    return found


def total(of: dict[str, float], name: str) -> float:
    """The sum of a metric over all its labels."""
    return sum(value for sample, value in of.items() if sample.partition("{")[0] == name)
