"""Promotion destroys nothing, with real nodes, including those of release 0.2.0."""

from contextlib import AbstractContextManager

import pytest
from support.processes.running import Running, eventually, running_cluster
from support.released import install

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import free_ports
from holdfast.client.replication import DR, operation_token

pytestmark = pytest.mark.slow

PERFORMANCE = "sys/replication/performance"


def cluster(release: str | None) -> AbstractContextManager[Running]:
    return running_cluster(1, prepare=lambda local: install(local.nodes[0], release))


def read(running: Running, path: str) -> dict:
    with running.client() as client:
        return client.logical.read(path).data


def write(running: Running, path: str, /, **data: object) -> dict:
    with running.client() as client:
        return client.logical.write(path, data).data


def invite(primary: Running, name: str) -> str:
    write(primary, f"{PERFORMANCE}/primary/enable")
    return write(primary, f"{PERFORMANCE}/primary/secondary-token", id=name)["token"]


def wait_following(secondary: Running) -> None:
    def follows() -> bool:
        status = read(secondary, f"{PERFORMANCE}/status")
        return status["mode"] == "secondary" and status["whole"] and status["activity"] == "following"

    eventually(follows, "the secondary follows")


def apply_unsent(running: Running, *, force: bool) -> dict:
    return eventually(lambda: write(running, f"{DR}/unsent", path="payments", force=force), "the primary responds")


def upgrade(running: Running) -> None:
    [node] = running.cluster.nodes
    node.stop()
    install(node, None)
    running.restart([node])
    running.cluster.wait_serving()


@pytest.mark.exhaustive
@pytest.mark.parametrize("upgraded", ["primary", "secondary"])
def test_filtered_data_survives_a_promotion_whichever_side_is_upgraded_first(upgraded: str) -> None:
    with cluster("0.2.0") as london, cluster("0.2.0" if upgraded == "primary" else None) as rome:
        write(london, "sys/mounts/payments", type="kv", options={"version": "2"})
        write(london, "payments/data/card", data={"number": "the only copy"})
        token = invite(london, "rome")
        write(london, f"{PERFORMANCE}/primary/paths-filter/rome", mode="deny", paths=["payments/"])
        write(rome, f"{PERFORMANCE}/secondary/enable", token=token)
        if upgraded == "primary":
            upgrade(london)
        wait_following(rome)
        with rome.client() as client:
            warnings = client.logical.write(f"{PERFORMANCE}/secondary/promote", {}).warnings
        assert ("payments/" in str(warnings)) == (upgraded == "secondary")
        wait_following(london)
        assert read(london, f"{DR}/unsent/payments/card")["data"] == {"number": "the only copy"}
        if upgraded == "secondary":
            upgrade(london)
            wait_following(london)
        # 0.2.0 does not record that a filter excluded the secret, so the primary may have deleted it.
        assert "conflict" in {change["status"] for change in apply_unsent(london, force=False)["skipped"]}
        assert apply_unsent(london, force=True)["skipped"] == []
        assert read(rome, "payments/data/card")["data"] == {"number": "the only copy"}


def test_operation_token_works_on_performance_secondary_with_stalled_initial_sync() -> None:
    def unreachable(local: LocalCluster) -> None:
        local.nodes[0].dialled_cluster = f"127.0.0.1:{free_ports(1)[0]}"
        local._configure(local.nodes[0], founding=True)

    with running_cluster(1, prepare=unreachable) as lost, cluster(None) as london, cluster(None) as rome:
        write(london, "secret/data/x", data={"a": "1"})
        write(rome, f"{PERFORMANCE}/secondary/enable", token=invite(lost, "rome"))
        with rome.client() as client:
            authorized = {"dr_operation_token": operation_token(client, rome.shares)}
        with pytest.raises(errors.FailedPrecondition, match="update-primary"):
            write(rome, f"{DR}/secondary/promote", **authorized)
        with pytest.raises(errors.InvalidArgument, match="token is missing"):
            write(rome, f"{DR}/secondary/update-primary", **authorized)
        assert write(rome, f"{DR}/secondary/update-primary", token="", **authorized)["primary"] is None
        write(rome, f"{DR}/secondary/update-primary", token=invite(london, "rome"), **authorized)
        wait_following(rome)
        assert read(rome, "secret/data/x")["data"] == {"a": "1"}
        with rome.client() as client:  # the first token ended when rome adopted other keys
            authorized = {"dr_operation_token": operation_token(client, rome.shares)}
        with pytest.raises(errors.FailedPrecondition, match="use the paths under"):
            write(rome, f"{DR}/secondary/promote", **authorized)
