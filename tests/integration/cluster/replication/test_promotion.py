"""The recovery of a performance secondary that cannot be promoted, with real nodes."""

import pytest
from support.processes.running import Running, eventually, running_cluster

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import free_ports
from holdfast.client.replication import DR, operation_token

pytestmark = pytest.mark.slow

PERFORMANCE = "sys/replication/performance"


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


def test_operation_token_works_on_performance_secondary_with_stalled_initial_sync() -> None:
    def unreachable(local: LocalCluster) -> None:
        local.nodes[0].dialled_cluster = f"127.0.0.1:{free_ports(1)[0]}"
        local._configure(local.nodes[0], founding=True)

    with running_cluster(1, prepare=unreachable) as lost, running_cluster(1) as london, running_cluster(1) as rome:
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
