"""A failing destination in `holdfast operator capacity` and in the metrics of a real node."""

from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.network.faulty_peers import faulty_peer
from support.network.integrations import answer_http
from support.processes.command import Holdfast
from support.processes.running import configured, eventually, running_cluster


def test_an_open_breaker_is_shown_only_within_its_namespace() -> None:
    with running_cluster(1) as running, faulty_peer("refuses") as port:
        holdfast = Holdfast(running)
        holdfast("namespace create team")
        holdfast("namespace create other")
        holdfast("auth enable -namespace team github")
        for _ in range(3):
            configure = f"write team/auth/github/config organization=acme base_url=http://127.0.0.1:{port}"
            assert holdfast.run(configure, HOLDFAST_MAX_RETRIES="0").code

        report = holdfast("operator capacity")
        assert f"team/auth/github/ 127.0.0.1:{port} node-1 open" in " ".join(report.split())
        assert "outbound_threads" in report
        (destination,) = holdfast.json("operator capacity -namespace team")["destinations"]
        assert (destination["mount"], destination["last_error"]) == ("auth/github/", "Connection refused")
        assert "Destinations: none" in holdfast("operator capacity -namespace other")
        assert 'holdfast_outbound_destinations{state="open"} 1' in running.metrics(running.cluster.nodes[0])


def test_the_calls_of_workers_are_included() -> None:
    calls = []

    def review(request: ReceivedRequest) -> tuple[int, bytes]:
        calls.append(request)
        return answer_http(request)

    with running_cluster(1, configured(workers=1)) as running, stub_http_server(review) as url:
        eventually(lambda: "holdfast_workers 1" in running.metrics(running.cluster.nodes[0]), "the worker serves")
        with running.client() as client:
            client.logical.write("sys/auth/m", {"type": "kubernetes"})
            client.logical.write("auth/m/config", {"kubernetes_host": url, "disable_local_ca_jwt": True})
            role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
            client.logical.write("auth/m/role/web", role)
        for _ in range(20):  # each connection may reach another process
            with running.client() as client:
                client.logical.write("auth/m/login", {"role": "web", "jwt": "pod"})
        (destination,) = Holdfast(running).json("operator capacity")["destinations"]
        assert (destination["state"], destination["responses"]) == ("healthy", len(calls))


def test_every_node_reports_the_calls_of_the_leader_and_names_a_missing_node() -> None:
    with running_cluster(3) as running, faulty_peer("refuses") as port:
        holdfast = Holdfast(running)
        holdfast("secrets enable rabbitmq")
        configure = f"write rabbitmq/config/connection connection_uri=http://127.0.0.1:{port} username=a password=b"
        assert holdfast.run(configure, HOLDFAST_MAX_RETRIES="0").code
        for node in running.cluster.nodes:
            with running.client(node.api_address) as client:
                (row,) = client.logical.read("sys/destinations").data["destinations"]
            assert row["last_error"] == "Connection refused"
        follower = next(node for node in running.cluster.nodes if node.node_id != row["node_id"])
        follower.kill()
        assert follower.node_id in holdfast.json("operator capacity")["missing_nodes"]
