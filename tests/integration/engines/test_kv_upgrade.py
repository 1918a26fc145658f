"""KV authors and short paths in a cluster that still has a node of release 0.3.0."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster
from support.released import install

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.vault_mode(False)]


@pytest.fixture(scope="module")
def mixed() -> Iterator[Running]:
    """The first node runs 0.3.0, and the second was upgraded to the current code."""

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            install(node, "0.3.0")

    with running_cluster(2, prepare) as running:
        upgraded = running.cluster.nodes[1]
        upgraded.stop()
        install(upgraded, None)
        running.restart([upgraded])
        eventually(lambda: running.unseal(running.cluster.nodes[0]) or True, "the other node is unsealed")
        running.cluster.wait_serving()
        yield running


def elect(running: Running, node: LocalNode) -> None:
    def is_leader() -> bool:
        if running.cluster.leader() is not node:
            Holdfast(running).run("operator step-down")
        return running.cluster.leader() is node

    eventually(is_leader, "the node leads", every_s=0.5)


def test_author_is_right_or_absent_whichever_release_leads(mixed: Running) -> None:
    old, new = mixed.cluster.nodes
    tokens = {f"token-{name}": Holdfast(mixed)(f"token create -display-name={name} -field=token") for name in "abc"}
    rng, creators, deleters, recorded = random.Random(1), dict[int, str](), dict[int, str](), set()
    with mixed.client(new.api_address) as at_new, mixed.client(old.api_address) as at_old:
        for leader in (new, old, new):
            elect(mixed, leader)
            for _ in range(12):
                name, number = rng.choice(list(tokens)), len(creators)
                with mixed.client(rng.choice((old, new)).api_address, token=tokens[name]) as client:
                    if not number or rng.random() < 0.4:
                        number = client.kv.put("app", {"by": name}).version
                        creators[number] = name
                    elif deleters.pop(number, None):
                        client.kv.undelete("app", [number])
                    else:
                        client.kv.delete("app")
                        deleters[number] = name
                metadata = at_new.kv.get_metadata("app")
                assert at_old.kv.get_metadata("app") == metadata  # equality ignores the authors
                assert at_old.kv.get("app").data == (None if number in deleters else {"by": creators[number]})
                shown = [(metadata.last_updated_by, name)]
                for one in metadata.versions:
                    shown += [(one.created_by, creators[one.version]), (one.deleted_by, deleters.get(one.version))]
                assert all(author is None or author.actor == actual for author, actual in shown)
                recorded.add(metadata.last_updated_by is not None)
    assert recorded == {True, False}


def test_audit_search_by_api_path_includes_the_older_node(mixed: Running, tmp_path: Path) -> None:
    old, new = mixed.cluster.nodes
    elect(mixed, new)
    with mixed.client(new.api_address) as at_new, mixed.client(old.api_address) as at_old:
        at_new.logical.write("sys/audit/file", {"options": {"file_path": f"{tmp_path}/{{node_id}}.log"}})
        at_new.kv.put("audited", {"key": "value"})
        at_old.kv.get("audited")
        result = at_new.logical.write("sys/audit-search", {"path": "secret/data/audited", "operation": "read"}).data
    assert [entry["node"] for entry in result["entries"]] == [old.node_id]
    assert "older_release" in {gap["reason"] for gap in result["gaps"]}
