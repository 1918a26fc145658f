"""Failover from dead, paused, sealed or leaderless nodes, with idempotent write retries."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from support.fakes.fake_server import TOKEN, AfterServing, FakeNode, three_nodes

from holdfast.client import Client, ClientConfig, TlsFailed, errors
from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.results import LogicalResponse
from holdfast.client.session import ClientState, RequestIds

PATIENCE_S = 60.0
"""Prevents a node on a busy machine from being treated as unresponsive."""


def config_for(nodes: list[FakeNode]) -> ClientConfig:
    return ClientConfig(
        addresses=[node.address for node in nodes],
        token=TOKEN,
        ca_file=nodes[0].ca_file,
        attempt_timeout_s=PATIENCE_S,
        timeout_s=PATIENCE_S,
    )


@contextmanager
def paused(node: FakeNode) -> Iterator[None]:
    """Make the node accept calls without responding."""
    goes_on = threading.Event()
    node.faults.extend([lambda: goes_on.wait() and None] * 20)
    try:
        yield
    finally:
        goes_on.set()


def impatient(nodes: list[FakeNode]) -> Client:
    """A client that fails over quickly, and raises its timeout if no node responds."""
    return Client(replace(config_for(nodes), attempt_timeout_s=0.2))


def no_wait(_seconds: float) -> None:
    return None


@pytest.fixture
def client(nodes: list[FakeNode]) -> Iterator[Client]:
    with Client(config_for(nodes), sleep=no_wait) as client:
        yield client


def served_by(nodes: list[FakeNode]) -> list[str]:
    return [call.node for call in nodes[0].cluster.calls]


def test_client_stays_with_address_until_it_fails(nodes: list[FakeNode], client: Client) -> None:
    client.kv.put("a", {"n": 1})
    nodes[0].stop()
    client.kv.put("a", {"n": 2})
    client.kv.get("a")
    nodes[0].start()
    client.kv.get("a")
    assert served_by(nodes) == ["node-1", "node-2", "node-2", "node-2"]


def test_write_with_lost_response_is_retried_idempotently(nodes: list[FakeNode], client: Client) -> None:
    nodes[0].faults.append(AfterServing("?"))
    nodes[1].faults.append(grpc.StatusCode.INTERNAL)
    assert client.kv.put("a", {"n": 1}).version == 1
    assert client.kv.put("a", {"n": 2}).version == 2
    calls = nodes[0].cluster.calls
    assert [call.node for call in calls] == ["node-1", "node-2", "node-3", "node-3"]
    ids = [call.metadata["x-holdfast-request-id"] for call in calls]
    assert ids[0] == ids[1] == ids[2] != ids[3]
    assert ids[0].split("-")[0] == ids[3].split("-")[0]
    ages = [int(call.metadata["x-holdfast-request-age-ms"]) for call in calls]
    assert ages[0] == 0 < ages[1] <= ages[2]
    assert ages[3] == 0


def test_wrong_password_is_reported_though_the_first_response_was_late(nodes: list[FakeNode]) -> None:
    for node in nodes[1:]:
        node.faults.extend([errors.Unauthenticated("the user name or the password is wrong")] * 20)
    with paused(nodes[0]), impatient(nodes) as client, pytest.raises(errors.Unauthenticated, match="wrong"):
        client.login_userpass("amy", "guess")


@pytest.mark.parametrize(
    "call",
    [logical.read("auth/sso/oidc/callback", {"code": "x"}, stale=False), logical.write("team/auth/sso/oidc/poll", {})],
)
def test_call_with_single_use_oidc_code_waits_for_response(call: Call[LogicalResponse]) -> None:
    """A provider may take seconds to exchange the code, and rejects a second exchange from another node."""
    state = ClientState(ClientConfig(addresses=["a:1", "b:1"], timeout_s=20, attempt_timeout_s=1))
    attempt = state.begin(call, 0.0).attempt(0.0)
    assert attempt.timeout_s == 20
    assert "x-holdfast-request-id" in dict(attempt.metadata), "an answer that was lost is given again"


def test_client_fails_over_from_paused_node(nodes: list[FakeNode]) -> None:
    with paused(nodes[0]), impatient(nodes) as client:
        assert client.kv.put("a", {"n": 1}).version == 1


def test_write_fails_over_from_killed_node_and_applies_once(nodes: list[FakeNode], client: Client) -> None:
    server = nodes[0]._server
    assert server is not None
    nodes[0].faults.append(lambda: server.stop(0) and None)
    client.kv.put("a", {"n": 1})
    assert client.kv.get_metadata("a").current_version == 1


def test_sealed_node_is_skipped_and_sealed_cluster_fails_fast(nodes: list[FakeNode], client: Client) -> None:
    nodes[0].sealed = nodes[1].sealed = True
    client.kv.put("a", {})
    assert served_by(nodes) == ["node-1", "node-2", "node-3"]
    nodes[2].sealed = True
    with pytest.raises(errors.Sealed):
        client.kv.get("a")


def test_lagging_node_is_skipped(nodes: list[FakeNode], client: Client) -> None:
    nodes[0].faults.append(errors.Uninitialized("the cluster has no keys yet."))
    client.kv.put("a", {})
    assert served_by(nodes) == ["node-1", "node-2"]
    for node in nodes:
        node.faults.append(errors.Uninitialized("the cluster has no keys yet."))
    with pytest.raises(errors.Uninitialized):
        client.kv.get("a")


@pytest.mark.parametrize(
    "answer",
    [
        errors.Unauthenticated("the token is revoked."),
        errors.PermissionDenied("not any more."),
        errors.Uninitialized("the cluster has no keys yet."),
        errors.HoldfastError("internal error."),
    ],
)
def test_retry_error_does_not_hide_unknown_outcome(
    nodes: list[FakeNode], client: Client, answer: errors.HoldfastError
) -> None:
    nodes[0].faults.append(AfterServing("?"))
    for node in nodes:
        node.faults.append(answer)
    with pytest.raises(errors.OutcomeUnknown, match=answer.message.rstrip(".")):
        client.kv.put("a", {"n": 1})
    assert nodes[0].cluster.calls


def test_client_waits_for_election(nodes: list[FakeNode]) -> None:
    waits: list[float] = []
    for node in nodes:
        node.faults.extend([errors.NoLeader("an election is under way.", retry_after_ms=300)] * 2)
    with Client(config_for(nodes), sleep=waits.append) as client:
        client.kv.put("a", {})
    assert len(waits) == 6
    assert all(wait >= 0.3 for wait in waits)


def test_node_specific_call_does_not_fail_over(nodes: list[FakeNode], client: Client) -> None:
    nodes[1].sealed = True
    nodes[0].stop()
    client.kv.put("a", {})
    for call in (client.sys.seal_status, client.sys.health, client.sys.seal):
        with pytest.raises(errors.Unavailable, match="nothing listens"):
            call()
    assert not nodes[2].sealed


def test_init_is_not_retried_after_unknown_outcome(nodes: list[FakeNode], client: Client) -> None:
    nodes[0].cluster.initialized = False
    nodes[0].faults.append(grpc.StatusCode.UNAVAILABLE)
    with pytest.raises(errors.OutcomeUnknown):
        client.sys.init()
    assert nodes[0].cluster.methods() == ["Init"]


def test_rejected_request_is_not_repeated(nodes: list[FakeNode], client: Client) -> None:
    client.token = "hvs.other"
    with pytest.raises(errors.Unauthenticated):
        client.kv.put("a", {})
    assert served_by(nodes) == ["node-1"]


def test_connection_error_names_address_after_retries(tmp_path: Path) -> None:
    with three_nodes(tmp_path / "ca") as nodes:
        config = replace(config_for(nodes), max_retries=2)
    waits: list[float] = []
    with Client(config, sleep=waits.append) as client, pytest.raises(errors.Unavailable, match=r"127\.0\.0\.1:"):
        client.kv.put("a", {})
    assert len([wait for wait in waits if wait]) == 2


def test_a_node_with_a_certificate_of_another_ca_gets_no_token(nodes: list[FakeNode], tmp_path: Path) -> None:
    with FakeNode(tmp_path / "other-ca") as stranger:
        config = replace(config_for(nodes), addresses=[stranger.address, nodes[0].address])
        with Client(config, sleep=no_wait) as client:
            client.kv.put("a", {})
        with Client(replace(config, addresses=stranger.address)) as client, pytest.raises(TlsFailed, match="-ca-cert"):
            client.kv.get("a")
        assert stranger.cluster.calls == []


def test_certificate_for_another_name_is_rejected(nodes: list[FakeNode]) -> None:
    config = replace(config_for(nodes[:1]), tls_server_name="node-9")
    with Client(config) as client, pytest.raises(TlsFailed, match="tls-server-name"):
        client.kv.get("a")
    with Client(replace(config, tls_server_name="node-1")) as client:
        client.kv.put("a", {})


def test_reads_send_stale_flag_and_no_request_id(nodes: list[FakeNode], client: Client) -> None:
    client.kv.put("a", {})
    client.kv.get("a", stale=True)
    client.kv.get("a")
    _, stale, fresh = (call.metadata for call in nodes[0].cluster.calls)
    assert stale["x-holdfast-consistency"] == "stale"
    assert "x-holdfast-consistency" not in fresh
    assert "x-holdfast-request-id" not in fresh


class TimedOutCall:
    """An attempt that got no response."""

    def code(self) -> grpc.StatusCode:
        return grpc.StatusCode.DEADLINE_EXCEEDED

    def details(self) -> str:
        return ""

    def trailing_metadata(self) -> tuple[tuple[str, str], ...]:
        return ()


def test_leased_read_reuses_request_id_for_one_minute() -> None:
    state = ClientState(ClientConfig(addresses=("a:1",), timeout_s=1000))
    calls = state.begin(logical.read("database/creds/web", None, stale=False), 0.0)
    ids = []
    for now in (0.0, 30.0, 59.0, 61.0):
        ids.append(dict(calls.attempt(now).metadata).get("x-holdfast-request-id"))
        calls.failed(now, TimedOutCall())
    assert len(set(ids[:3])) == 1
    assert ids[0]
    assert ids[3] is None
    stale = state.begin(logical.read("secret/data/x", None, stale=True), 0.0)
    assert "x-holdfast-request-id" not in dict(stale.attempt(0.0).metadata)


def test_threads_share_a_client_and_no_two_writes_have_the_same_id(nodes: list[FakeNode], client: Client) -> None:
    threads = [threading.Thread(target=client.kv.put, args=(f"a/{number}", {})) for number in range(16)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    ids = {call.metadata["x-holdfast-request-id"] for call in nodes[0].cluster.calls}
    assert len(ids) == 16
    assert len(list(client.kv.list("a"))) == 16


def test_forked_child_uses_distinct_request_ids() -> None:
    process = [1]
    randomness = iter([b"\x01" * 16, b"\x02" * 16])
    ids = RequestIds(lambda count: next(randomness), lambda: process[0])
    assert [ids.next(), ids.next()] == [f"{'01' * 16}-1", f"{'01' * 16}-2"]
    process[0] = 2
    assert [ids.next(), ids.next()] == [f"{'02' * 16}-1", f"{'02' * 16}-2"]
