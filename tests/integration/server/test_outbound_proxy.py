"""A running node sends outbound HTTP through the proxy in its node.yaml."""

from support.fork_server import extend_election_timeouts
from support.running import configured, eventually, running_cluster
from support.stub_http_server import ReceivedRequest, stub_http_server

from holdfast.client.local import LocalCluster


def test_audit_entries_go_through_the_configured_proxy() -> None:
    targets: list[str] = []

    def forward(request: ReceivedRequest) -> tuple[int, bytes]:
        targets.append(request.path)
        return 200, b""

    def prepare(cluster: LocalCluster) -> None:
        configured(outbound_proxy={"url": proxy})(cluster)
        extend_election_timeouts(cluster.nodes)

    with stub_http_server(forward) as proxy, running_cluster(1, prepare) as running, running.client() as client:
        client.logical.write("sys/audit/remote", {"type": "http", "options": {"uri": "http://audit.invalid/in"}})
        client.logical.read("auth/token/lookup-self")
        eventually(lambda: targets, "the proxy receives an audit entry")
    assert set(targets) == {"http://audit.invalid/in"}
