"""Real nodes report a declared key that they cannot move to yet, and move to it once they can."""

import json
import re
from pathlib import Path
from typing import Any

import pyrage
import pytest
from support.processes.command import Holdfast, holdfastd
from support.processes.running import (
    await_serving,
    configure,
    configured,
    eventually,
    running_cluster,
    write_probe_secret,
)
from support.released import install

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.upgrade.corrections.from_0_6.seals import find_differing_seals
from holdfast.client.upgrade.survey import Survey
from holdfast.server.upgrade.node import review_node

IDENTITIES = {name: pyrage.x25519.Identity.generate() for name in ("old", "new")}
OLD = str(IDENTITIES["old"].to_public())
NEW = str(IDENTITIES["new"].to_public())


def seal_section(identity_file: Path, recipient: str) -> dict[str, Any]:
    return {
        "on_quorum_return": "auto",
        "providers": {"dev": {"type": "age", "identity_file": str(identity_file)}},
        "provider_keys": {"dev": {"recipient": recipient}},
    }


@pytest.mark.slow
def test_changed_key_is_reported_until_the_cluster_has_moved(tmp_path: Path) -> None:
    identity_file = tmp_path / "identities"
    identity_file.write_text(str(IDENTITIES["old"]))
    identity_file.chmod(0o600)
    with running_cluster(1, prepare=configured(seal=seal_section(identity_file, OLD))) as running:
        holdfast = Holdfast(running)
        (node,) = running.cluster.nodes
        configure(node, seal=seal_section(identity_file, NEW))
        running.kill_and_start()
        running.cluster.wait_serving()

        status = holdfast("status")
        assert "dev (recipient)" in status
        assert OLD not in status, "the status needs no token"
        assert "dev (recipient)" in holdfastd("diagnose", "--config", str(node.config_file)).out
        assert node.log_file.read_text().count("seal_provider_differs") == 1
        review = json.dumps(review_node(node.config_file, {}))
        with running.client() as client:
            (finding,) = find_differing_seals(Survey(client, lambda *_: json.loads(review), str(node.config_file)))
        assert NEW in finding
        listing = holdfast("operator seal-provider list")
        assert f"recipient is {NEW} in the file, but {OLD} in the cluster" in listing

        (apply,) = re.findall("`holdfast (.+?)`", listing)
        assert "failed its test" in holdfast.run(apply).err
        identity_file.write_text("\n".join(map(str, IDENTITIES.values())))
        # Either command can conflict with the leader's own attempt.
        eventually(lambda: holdfast.run(apply).code == 0, "the new wrap is stored")
        eventually(lambda: holdfast.run("operator seal-provider finish dev").code == 0, "the old wrap is dropped")
        eventually(lambda: "not as declared" not in holdfast("status"), "no difference remains")
        identity_file.write_text(str(IDENTITIES["new"]))
        running.kill_and_start()
        running.cluster.wait_serving()


@pytest.mark.exhaustive
@pytest.mark.slow
def test_key_that_changes_during_an_upgrade_waits_for_confirmation(tmp_path: Path) -> None:
    identity_file = tmp_path / "identities"
    identity_file.write_text("\n".join(map(str, IDENTITIES.values())))
    identity_file.chmod(0o600)

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            configure(node, seal=seal_section(identity_file, OLD))
            install(node, "0.6.0")

    def restart(node: LocalNode, release: str | None) -> None:
        node.kill()
        configure(node, seal=seal_section(identity_file, NEW))
        install(node, release)
        node.start()
        await_serving(running, nodes)

    def is_reported(node: LocalNode) -> bool:
        return "not as declared" in running.seal_status(node).next_step

    with running_cluster(3, prepare) as running:
        holdfast = Holdfast(running)
        nodes = running.cluster.nodes
        write_probe_secret(running)
        for node in nodes[:2]:
            restart(node, None)
        restart(nodes[2], "0.6.0")
        assert is_reported(nodes[0])
        assert holdfast.run("operator seal-provider apply dev").code != 0
        eventually(lambda: holdfast("operator seal-provider list").count("healthy") >= 3, "all members report")
        restart(nodes[1], "0.6.0")
        for node in nodes[1:]:
            restart(node, None)
        eventually(lambda: holdfast.run("operator feature-level raise").code == 0, "the level is raised")
        assert all(map(is_reported, nodes))
        holdfast("operator seal-provider apply dev")
        eventually(lambda: not any(map(is_reported, nodes)), "the old wrap is dropped")
        identity_file.write_text(str(IDENTITIES["new"]))
        running.kill_and_start()
        await_serving(running, nodes)
