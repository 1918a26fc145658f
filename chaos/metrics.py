"""Scrapes and parses a node's Prometheus metrics."""

import urllib.request

from holdfast.chaos.world import Node, World
from holdfast.common.tls import client_context

TIMEOUT_S = 3.0


def scrape(world: World, node: Node) -> dict[str, float]:
    """Return a node's samples, keyed by name and labels as exposed. Raises OSError if the node does not respond."""
    context = client_context(cafile=str(world.cluster.certs_dir / "ca.crt"))
    host = node.api_address.rpartition(":")[0]  # the name that clients use, so that their DNS outage fails scrapes too
    port = node.metrics_address.rpartition(":")[2]
    url = f"https://{host}:{port}/metrics"
    with urllib.request.urlopen(url, context=context, timeout=TIMEOUT_S) as page:
        return samples(page.read().decode())


def samples(text: str) -> dict[str, float]:
    """Parse the Prometheus text format."""
    values = {}
    for line in text.splitlines():
        if line and not line.startswith("#"):
            name, _, value = line.rpartition(" ")
            values[name] = float(value)
    return values


def total(of: dict[str, float], name: str) -> float:
    """Return the sum of a metric over all its labels."""
    return sum(value for sample, value in of.items() if sample.partition("{")[0] == name)
