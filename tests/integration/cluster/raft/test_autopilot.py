"""Autopilot on real nodes: health reports, configuration across leader changes, and dead server cleanup."""

import json
from collections.abc import Iterator
from datetime import timedelta
from functools import partial

import pytest
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, eventually, own_cluster, running_cluster

from holdfast.client import Client, errors
from holdfast.client.operator_results import AutopilotConfiguration, AutopilotState

running = own_cluster(4)


def removes_the_dead(client: Client) -> AutopilotConfiguration:
    change = partial(
        client.raft.set_autopilot_config,
        cleanup_dead_servers=True,
        min_quorum=3,
        dead_server_last_contact_threshold=timedelta(minutes=1),
    )
    return eventually(change, "a leader that stays takes the configuration")


def test_healthy_cluster_reports_failure_tolerance_of_one(running: Running) -> None:
    with running.client() as client:

        def settled() -> AutopilotState | None:
            state = client.raft.autopilot_state()
            return state if state.healthy and state.failure_tolerance == 1 else None

        state = eventually(settled, "all four are healthy")
    assert state.voters == ("node-1", "node-2", "node-3", "node-4")
    assert [server.leader for server in state.servers].count(True) == 1
    assert all(server.last_term > 0 for server in state.servers)


@pytest.mark.exhaustive
def test_autopilot_config_is_validated_and_survives_leader_change(running: Running) -> None:
    with running.client() as client:
        assert client.raft.autopilot_config().server_stabilization_time == timedelta(seconds=10)
        with pytest.raises(errors.InvalidArgument):
            client.raft.set_autopilot_config(cleanup_dead_servers=True)
        with pytest.raises(errors.InvalidArgument):
            client.raft.set_autopilot_config(dead_server_last_contact_threshold=timedelta(seconds=59))
        told = removes_the_dead(client)
        eventually(client.sys.step_down, "another node takes over")
        assert eventually(client.raft.autopilot_config, "there is a leader") == told
        assert told.max_trailing_logs == 1000


@pytest.fixture
def steady() -> Iterator[Running]:
    """Keep the leader stable on a busy machine, because a new leader restarts the dead server timer."""
    with running_cluster(4, lambda cluster: extend_election_timeouts(cluster.nodes)) as cluster:
        yield cluster


@pytest.mark.slow
def test_dead_node_is_removed_and_the_three_others_continue(steady: Running) -> None:
    with steady.client() as client:
        removes_the_dead(client)
    leader = steady.cluster.wait_serving()
    dead = next(node for node in steady.cluster.nodes if node is not leader)
    dead.kill()
    addresses = [node.api_address for node in steady.cluster.nodes if node is not dead]
    with steady.client(*addresses) as client:
        eventually(lambda: not client.raft.autopilot_state().healthy, "the dead node is seen")
        eventually(lambda: len(client.raft.list_peers().peers) == 3, "the dead node is removed", deadline_s=240)
        assert dead.node_id not in {peer.node_id for peer in client.raft.list_peers().peers}
        client.kv.put("after/removal", {"n": 1})
        assert client.kv.get("after/removal").data == {"n": 1}

        def three() -> bool:
            state = client.raft.autopilot_state()
            return (len(state.voters), state.failure_tolerance, state.healthy) == (3, 1, True)

        eventually(three, "the three others are healthy")
    said = [json.loads(line) for node in steady.cluster.nodes for line in node.log_file.read_text().splitlines()]
    assert any(line["event"] == "dead_server_removed" and line["member"] == dead.node_id for line in said)
