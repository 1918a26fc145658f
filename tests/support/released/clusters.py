"""Runs the current build on archived clusters that depend on their addresses and their CA.

Such a cluster is the directory of a `LocalCluster`, with `keys.json`. Its nodes keep their ports, which are below those
that tests choose. So only one test file may use each archive: a file runs on one worker.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.processes.running import DEADLINE_S, Running, configure, eventually
from support.released import RELEASES, extract

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode


def extract_case(release: str, case: str, folder: Path) -> dict[str, Any]:
    """Extract the archive of a special case, and return what the release reported when it wrote it."""
    facts_file = extract(f"data-{RELEASES[release]}-{case}.tar.xz", folder) / "facts.json"
    return json.loads(facts_file.read_text()) if facts_file.exists() else {}


@contextmanager
def stopped_cluster(directory: Path) -> Iterator[Running]:
    """Yield an archived cluster with new certificates and configurations. No node is started."""
    cluster = LocalCluster.open(directory)
    keys = json.loads((directory / "keys.json").read_text())
    for node in cluster.nodes:
        cluster.add_node_files(node)
        configure(node, max_lease_ttl="87600h")
    try:
        yield Running(cluster, keys["keys"], keys["root_token"])
    finally:
        for node in cluster.nodes:
            node.kill()


def start_and_unseal(running: Running, nodes: Sequence[LocalNode]) -> None:
    """Start nodes together. Below the floor level, they accept no key until their leader has raised it."""
    part = LocalCluster(running.cluster.directory, nodes)
    part.start()
    part.wait_listening()
    for node in nodes:
        eventually(lambda node=node: running.unseal(node) or True, f"{node.node_id} is unsealed")
    part.wait_serving(DEADLINE_S)


@contextmanager
def upgraded_cluster(directory: Path, prepare: Callable[[LocalCluster], None] = lambda _: None) -> Iterator[Running]:
    """Yield an archived cluster whose nodes all run, unsealed. `prepare` may change its files before it starts."""
    with stopped_cluster(directory) as running:
        prepare(running.cluster)
        start_and_unseal(running, running.cluster.nodes)
        yield running
