"""KV version 1 and 2."""

from contextlib import ExitStack

from support.vault_snapshots import Api, RaftVault


def fill(vault: RaftVault, stack: ExitStack) -> None:
    vault.write("sys/mounts/kv1", type="kv", description="since 2016")


class TestKv:
    def test_the_mount_is_created(self, cluster: Api) -> None:
        assert cluster.read("sys/mounts")["kv1/"]["description"] == "since 2016"
