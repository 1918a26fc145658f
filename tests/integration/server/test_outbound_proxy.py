"""A running node sends outbound HTTP through the proxy in its node.yaml or its environment."""

from collections.abc import Callable

import pytest
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.network.connect_proxy import connect_proxy
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configured, eventually, running_cluster

from holdfast.client import errors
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


@pytest.mark.parametrize("spell", [str.upper, pytest.param(str.lower, marks=pytest.mark.exhaustive)])
def test_proxy_variables_apply_with_vault_mode(spell: Callable[[str], str]) -> None:
    def prepare(cluster: LocalCluster) -> None:
        configured(vault_mode=True)(cluster)
        extend_election_timeouts(cluster.nodes)
        variables = {"https_proxy": secure.url, "http_proxy": plain, "no_proxy": "direct.invalid"}
        cluster.nodes[0].environment |= {name.upper(): "" for name in variables}
        cluster.nodes[0].environment |= {spell(name): value for name, value in variables.items()}

    def discover(url: str) -> str:
        with pytest.raises(errors.HoldfastError) as caught:
            client.logical.write("auth/jwt/config", {"oidc_discovery_url": url})
        return caught.value.message

    with (
        connect_proxy({}) as secure,
        stub_http_server(lambda _: (418, b"")) as plain,
        running_cluster(1, prepare) as running,
        running.client() as client,
    ):
        client.logical.write("sys/auth/jwt", {"type": "jwt"})
        assert "CONNECT with status 403" in discover("https://issuer.invalid")
        assert "status 418" in discover("http://issuer.invalid")
        # The name is too long for a DNS query.
        assert "cannot be resolved" in discover(f"https://{'long.' * 55}direct.invalid")
    assert set(secure.targets) == {"issuer.invalid:443"}
