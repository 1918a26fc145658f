"""A plugin that runs under a separate user on a real node."""

import pytest
from support.processes.running import configure, running_cluster
from support.sample_plugins import binary as plugins


@pytest.mark.requires("root")
def test_plugin_of_a_separate_user_reaches_its_storage(tmp_path):
    entry = {"command": plugins.SECRETS, "sha256": plugins.install(tmp_path, plugins.SECRETS)}

    def prepare(cluster):
        configure(cluster.nodes[0], plugin_directory=str(tmp_path), plugin_user="65534:65534")

    with running_cluster(1, prepare) as running, running.client() as client:
        client.logical.write("sys/plugins/catalog/secret/test", entry)
        client.logical.write("sys/mounts/test", {"type": "test"})
        assert client.logical.read("test/process").data["uid"] == 65534
        assert client.logical.write("test/counter").data["stored"] == 1
