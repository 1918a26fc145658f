"""Real nodes report a declared key that they cannot move to yet, and move to it once they can."""

import re
from pathlib import Path
from typing import Any

import pyrage
import pytest
from support.processes.command import Holdfast, holdfastd
from support.processes.running import (
    configure,
    configured,
    eventually,
    running_cluster,
)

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
