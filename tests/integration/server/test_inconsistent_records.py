"""Real nodes meet a record that cannot be used, keep serving, and an operator repairs it with the CLI."""

import os

import pytest
from support.processes.command import Holdfast
from support.processes.running import configure, eventually, running_cluster
from support.pytest_plugins.prerequisites import ROOT

from holdfast.client import errors

pytestmark = pytest.mark.slow


def prepare(cluster):
    for node in cluster.nodes:
        configure(node, plugins=["support.sample_plugins.damaging_engine:DamagingEngine"])
        node.environment["PYTHONPATH"] = os.pathsep.join([str(ROOT / "tests"), os.environ.get("PYTHONPATH", "")])
    configure(cluster.nodes[0], workers=1)


def test_damaged_secrets_fail_alone_are_reported_by_every_node_and_are_repaired(tmp_path):
    with running_cluster(3, prepare) as running, running.client() as client:
        nodes = running.cluster.nodes
        holdfast = Holdfast(running, tmp_path).run

        def await_count(count):
            eventually(
                lambda: all(running.metric(node, "holdfast_inconsistent_records") == count for node in nodes),
                f"every node counts {count} records",
            )

        client.logical.write("sys/mounts/damaging", {"type": "damaging"})
        client.kv.put("lost-data", {"n": 0})
        assert holdfast(f"operator raft snapshot save {tmp_path}/before").code == 0
        client.logical.write("damaging/remove", {"pattern": "shared/mount/*/versions/*"})
        for name in ("garbled-1", "garbled-2"):
            client.kv.put(name, {"n": 1})
            client.logical.write("damaging/garble", {"pattern": f"shared/mount/*/meta/{name}"})
        client.kv.put("intact", {"n": 2})
        running.cluster.wait_for_workers()

        for node, name in zip(nodes, ("lost-data", "garbled-1", "garbled-2"), strict=True):
            with running.client(node.api_address) as at_node:
                with pytest.raises(errors.Inconsistent, match="operator diagnose"):
                    at_node.kv.get(name)
                assert at_node.kv.get("intact").data == {"n": 2}
        await_count(3)
        diagnosis = holdfast("operator diagnose")
        assert diagnosis.code == 1
        assert all(f"meta/{name}" in diagnosis.out for name in ("lost-data", "garbled-1", "garbled-2"))

        for report in holdfast("operator inconsistency list -format=json").json["data"]["records"]:
            restored = holdfast(f"operator inconsistency restore -yes -snapshot={tmp_path}/before {report['id']}")
            if report["record"].startswith("versions/"):
                assert restored.code == 0, restored.err
            else:
                assert "does not contain the record" in restored.err
                assert holdfast(f"operator inconsistency delete -yes {report['id']}").code == 0
        assert client.kv.get("lost-data").data == {"n": 0}
        assert client.kv.put("garbled-1", {"n": 3}).version == 1
        await_count(0)
        assert holdfast("operator diagnose").code == 0
        assert "meta/garbled-2" in holdfast("operator inconsistency list").out  # its copy
        for node in nodes:
            log = node.log_file.read_text()
            assert "inconsistent_record" in log
            assert "garbled" not in log
