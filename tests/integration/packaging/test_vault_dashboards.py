"""Alerts and dashboards for Vault: one real Prometheus watches three nodes of each product through the same events."""

import contextlib
import fnmatch
import re
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml
from support.checkout import ROOT
from support.processes.running import Running, configured, eventually, running_cluster
from support.servers.prometheus import Query, prometheus, scrape_job
from support.servers.vault_server import vault_command
from support.vault.vault_snapshots import Api, RaftVault

from holdfast.client.local.node import LOOPBACK
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.telemetry.vault_series import SERIES, Kind

JOBS = ("holdfast", "vault")

ALERTS = {
    "NodeSealed": "min by (job) (vault_core_unsealed) < 1",
    "AllNodesSealed": "max by (job) (vault_core_unsealed) < 1",
    # A Vault that has been sealed since its start has no vault_core_active.
    "NoActiveNode": "group by (job) (up) unless group by (job) (vault_core_active > 0)",
    "MostNodesStandBy": "avg by (job) (vault_core_active) < 0.51",
    "MemberUnhealthy": "vault_autopilot_healthy < 1",
    "NoFailureTolerance": "vault_autopilot_failure_tolerance < 1",
    "ManyLastingTokens": 'sum by (job) (vault_token_count_by_ttl{creation_ttl="+Inf"}) >= 4',
    "LeadershipLost": "increase(vault_core_leadership_lost_count[10m]) > 0",
    "SteppedDown": "increase(vault_core_step_down_count[10m]) > 0",
    "AuditRequestsFail": "increase(vault_audit_log_request_failure[10m]) > 0",
    "AuditResponsesFail": "increase(vault_audit_log_response_failure[10m]) > 0",
    "ServerErrors": 'sum by (job) (increase(vault_core_response_status_code{type="5xx"}[20s])) > 10',
}

RELEASED_WITHOUT_LABELS = {
    "vault_identity_entity_count": {"namespace"},
    "vault_secret_kv_count": {"namespace", "mount_point"},
    "vault_token_count": {"namespace"},
}

_VAULT_SETTINGS = """
    cluster_name = "prod"
    telemetry {
      disable_hostname = true
      usage_gauge_period = "2s"
    }
"""


def test_each_queried_metric_is_either_served_or_listed_in_the_manual() -> None:
    sources = yaml.safe_load(Path(__file__).with_name("vault_dashboards.yaml").read_text())
    queried = {name for names in sources.values() for name in names.split()}
    served = {*SERIES, *(sample.name for family in Metrics(version="").families() for sample in family.samples)}
    manual = (ROOT / "docs/operations/monitoring.md").read_text()
    rows = manual.partition("| Vault | why | use instead |")[2].partition("\n\n")[0].splitlines()[2:]
    patterns = [pattern for row in rows for pattern in re.findall(r"`(.+?)`", row.split("|")[1])]
    listed = [name for pattern in patterns for name in fnmatch.filter(queried | served, pattern)]
    assert sorted(listed) == sorted(queried - served)


@dataclass
class Product:
    """A cluster of three nodes. The functions take the index of a node."""

    nodes: Sequence[Api]
    stop: Callable[[int], None]
    restart_sealed: Callable[[int], None]
    unseal: Callable[[int], None]
    scrape: Callable[[int], str]

    def find(self, *, is_leader: bool) -> int:
        def search() -> list[int]:
            leads = [node.request("GET", "sys/leader").json().get("is_self", False) for node in self.nodes]
            return [leads.index(is_leader)] if any(leads) else []

        return int(eventually(search, "a leader is elected", every_s=0.5)[0])

    @property
    def leader(self) -> Api:
        return self.nodes[self.find(is_leader=True)]


@contextlib.contextmanager
def three_vaults(folder: Path) -> Iterator[Product]:
    nodes: list[RaftVault] = []

    def restart_sealed(index: int) -> None:
        nodes[index].stop()
        nodes[index].launch(vault_command())

    def unseal(index: int) -> None:
        for key in nodes[0].keys[:2]:
            nodes[index].write("sys/unseal", key=key)

    def scrape(index: int) -> str:
        return nodes[index].request("GET", "sys/metrics?format=prometheus").text

    with contextlib.ExitStack() as stack:
        for index in range(3):
            (folder / f"vault-{index}").mkdir()
            node = stack.enter_context(
                contextlib.closing(RaftVault(folder / f"vault-{index}", "", "raft", _VAULT_SETTINGS))
            )
            stack.callback(node.stop)
            nodes.append(node)
            public = "tls_disable = true\n telemetry { unauthenticated_metrics_access = true }"
            node.config_file.write_text(node.config_file.read_text().replace("tls_disable = true", public))
            if index == 0:
                node.start(vault_command())
                continue
            node.launch(vault_command())
            node.token = nodes[0].token
            node.write("sys/storage/raft/join", leader_api_addr=nodes[0].url)
            unseal(index)
        yield Product(nodes, lambda index: nodes[index].stop(), restart_sealed, unseal, scrape)


@contextlib.contextmanager
def as_product(running: Running) -> Iterator[Product]:
    nodes = running.cluster.nodes
    with contextlib.ExitStack() as stack:
        apis = [Api(f"https://{node.api_address}", running.token, running.cluster.ca_file) for node in nodes]
        yield Product(
            [stack.enter_context(contextlib.closing(api)) for api in apis],
            stop=lambda index: nodes[index].kill(),
            restart_sealed=lambda index: running.kill_and_start(nodes[index]),
            unseal=lambda index: running.unseal(nodes[index]),
            scrape=lambda index: running.metrics(nodes[index]),
        )


@contextlib.contextmanager
def audit_receiver() -> Iterator[str]:
    """Yield the address of a TCP server that discards audit entries. Afterwards, its connections are broken."""
    connections: list[socket.socket] = []

    class Discard(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            connections.append(self.request)
            with contextlib.suppress(OSError):
                while self.request.recv(65536):
                    pass

    with socketserver.ThreadingTCPServer((LOOPBACK, 0), Discard) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{LOOPBACK}:{server.server_address[1]}"
        finally:
            server.shutdown()
            for connection in connections:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)


@dataclass
class Comparison:
    products: Sequence[Product]
    query: Query

    def values(self, expression: str) -> list[list[float]]:
        """Return each product's result. JOB stands for the selector of its job."""
        return [self.query(expression.replace("JOB", f'job="{job}"')) for job in JOBS]

    def await_values(self, expression: str, expected: list[float], repeat: Callable[[], None] = lambda: None) -> None:
        def agree() -> bool:
            repeat()
            return self.values(expression) == [expected, expected]

        try:
            eventually(agree, expression, every_s=0.5)
        except AssertionError as error:
            raise AssertionError(f"{expression}: {JOBS} have {self.values(expression)}, not {expected}") from error

    def await_alerts(self, *alerts: str, are_firing: bool, repeat: Callable[[], None] = lambda: None) -> None:
        for alert in alerts:
            expression = f'group(ALERTS{{alertname="{alert}", alertstate="firing", JOB}}) or vector(0)'
            self.await_values(expression, [are_firing], repeat)

    @contextlib.contextmanager
    def causing(self, *alerts: str, repeat: Callable[[], None] = lambda: None) -> Iterator[None]:
        """Require that the alerts fire on both products after the block, and on neither before it."""
        self.await_alerts(*alerts, are_firing=False)
        yield
        self.await_alerts(*alerts, are_firing=True, repeat=repeat)

    def totals(self, name: str) -> list[float]:
        """Scrape all nodes now, and return each product's sum of a series without labels."""
        texts = ["".join(map(product.scrape, range(3))) for product in self.products]
        return [sum(map(float, re.findall(rf"^{name} (\S+)$", text, re.MULTILINE))) for text in texts]


def describe_metrics(product: Product) -> dict[str, tuple[str, set[str]]]:
    """Return the type and the label names of each metric of any node."""
    text = "".join(map(product.scrape, range(3)))
    types = dict(re.findall(r"^# TYPE (vault_\w+) (\w+)$", text, re.MULTILINE))
    return {
        name: (kind, set(re.findall(r'(\w+)="', " ".join(re.findall(rf"^{name}\{{.*", text, re.MULTILINE)))))
        for name, kind in types.items()
    }


def compare_traffic(both: Comparison) -> None:
    for product in both.products:
        leader = product.leader
        leader.write("sys/mounts/secret", type="kv", options={"version": "2"})
        leader.write("sys/auth/people", type="userpass")
        leader.write("auth/people/users/amy", password="secret", token_ttl="90m")
        eventually(
            lambda api=leader: api.request("POST", "secret/data/private", {"data": {"a": "b"}}).ok, "KV is ready"
        )
        leader.write("auth/token/revoke", token=leader.write("auth/token/create")["auth"]["client_token"])
    expected = {
        "vault_core_handle_request_count": 9,
        "vault_core_handle_login_request_count": 6,
        "vault_token_create_count": 6,
        "vault_audit_log_request_count": 15,
        "vault_audit_log_response_count": 15,
    }
    before = {name: both.totals(name) for name in expected}
    for product in both.products:
        for node in product.nodes:
            node.read("secret/data/private")
            assert node.request("GET", "secret/data/missing").status_code == 404
            node.write("auth/token/create", ttl="5h")
            node.call("POST", "auth/people/login/amy", {"password": "secret"}, token="")
            assert not node.request("POST", "auth/people/login/amy", {"password": "wrong"}, token="").ok
    for name, increase in expected.items():
        assert both.totals(name) == [total + increase for total in before[name]], name
    both.await_values('count(vault_core_response_status_code{code="404", type="4xx", JOB})', [3])
    both.await_values('vault_token_count_by_auth{auth_method="userpass", namespace="root", JOB}', [3])
    both.await_values('vault_token_count_by_ttl{creation_ttl=~"2h|1d", JOB}', [3, 3])
    both.await_values("sort(vault_core_mount_table_num_entries{JOB})", [0, 1, 2, 3])

    def log_in() -> None:
        for product in both.products:
            product.nodes[0].call("POST", "auth/people/login/amy", {"password": "secret"}, token="")

    # Both hash the password for longer than a millisecond, and no request takes a thousand seconds.
    both.await_values('group(1 < vault_core_handle_login_request{quantile="0.99", JOB} < 1e6)', [1], log_in)


def compare_declarations(both: Comparison) -> None:
    ours, theirs = map(describe_metrics, both.products)
    names = {name for name, series in SERIES.items() if series.kind is not Kind.UNTYPED}  # no quota was violated
    assert ours.keys() == names
    for name in names:
        kind, labels = theirs[name]
        assert ours[name] == (kind, labels - RELEASED_WITHOUT_LABELS.get(name, set())), name
        assert ours[name][1] - {"quantile"} == set(SERIES[name].labels.split()), name
    assert not re.search("private|people|amy", "".join(map(both.products[0].scrape, range(3))))


def compare_a_failed_follower(both: Comparison) -> None:
    alerts = "MemberUnhealthy", "NoFailureTolerance"
    followers = [(product, product.find(is_leader=False)) for product in both.products]
    with both.causing(*alerts):
        for product, index in followers:
            product.stop(index)
    with both.causing("NodeSealed"):
        for product, index in followers:
            product.restart_sealed(index)
    tolerance = "vault_autopilot_failure_tolerance{JOB}"
    eventually(lambda: both.values(tolerance) == [[1], [0]], "only Holdfast's sealed node votes", every_s=0.5)
    both.await_alerts("MemberUnhealthy", are_firing=True)
    both.await_alerts("AllNodesSealed", "NoActiveNode", are_firing=False)
    for product, index in followers:
        product.unseal(index)
    both.await_alerts(*alerts, "NodeSealed", are_firing=False)


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.requires("prometheus", "vault")
def test_the_same_events_raise_the_same_alerts(tmp_path: Path) -> None:
    rules = tmp_path / "rules.yaml"
    declared = [{"alert": name, "expr": expression} for name, expression in ALERTS.items()]
    rules.write_text(yaml.safe_dump({"groups": [{"name": "vault", "rules": declared}]}))
    with contextlib.ExitStack() as stack:
        vault = stack.enter_context(three_vaults(tmp_path))
        running = stack.enter_context(running_cluster(3, configured(workers=1, telemetry={"usage_interval": "1s"})))
        running.set_vault_mode(enabled=True)
        products = stack.enter_context(as_product(running)), vault
        vault_job = {
            "job_name": "vault",
            "metrics_path": "/v1/sys/metrics",
            "params": {"format": ["prometheus"]},
            "static_configs": [{"targets": [node.url.removeprefix("http://") for node in vault.nodes]}],
        }
        query = stack.enter_context(prometheus(tmp_path, rules, [scrape_job("holdfast", running), vault_job], "2s"))
        both = Comparison(products, query)
        both.await_values("vault_autopilot_failure_tolerance{JOB}", [1])
        both.await_alerts("MostNodesStandBy", are_firing=True)  # always, with three nodes

        audit = stack.enter_context(contextlib.ExitStack())
        address = audit.enter_context(audit_receiver())
        for product in products:
            product.leader.write("sys/audit/receiver", type="socket", options={"address": address})
        compare_traffic(both)

        for product in products:
            for _ in range(3):
                product.leader.write("auth/token/create")
        both.await_values('vault_token_count_by_ttl{creation_ttl="+Inf", JOB}', [3])
        with both.causing("ManyLastingTokens"):
            for product in products:
                product.leader.write("auth/token/create", policies=["default"], ttl="31d")
        compare_declarations(both)
        compare_a_failed_follower(both)

        with both.causing("SteppedDown"):
            for product in products:
                product.leader.write("sys/step-down")
        both.await_alerts("LeadershipLost", are_firing=True)

        def read() -> None:
            for product in products:
                for _ in range(5):
                    product.nodes[0].request("GET", "secret/data/private")

        with both.causing("AuditRequestsFail", "AuditResponsesFail", "ServerErrors", repeat=read):
            audit.close()

        with both.causing("AllNodesSealed", "NoActiveNode"):
            for product in products:
                for index in range(3):
                    product.restart_sealed(index)
