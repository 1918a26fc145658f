"""The values and labels of the metrics that have Vault's names. The expected series are those of Vault 1.21."""

import json
import math

import pytest
from prometheus_client.parser import text_string_to_metric_families

from holdfast.cluster.runtime import Runtime
from holdfast.core.background.usage import Usage
from holdfast.core.mounts.table import Kind
from holdfast.server.sys.metrics import MetricsRenderer
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.telemetry.vault_aliases import VaultAliases
from holdfast.server.telemetry.vault_sources import NAMESPACE_LABELS_MAX, UsageDetails
from holdfast.server.workers.metrics import WorkerMetrics, snapshot


class Node:
    """The metrics of a main process and one worker."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.main = Metrics(version="")
        self.worker = Metrics(version="", in_worker=True)
        self._workers = WorkerMetrics()
        self.main.add_workers(self._refresh, self._workers.merge)
        self.main.add_vault_aliases(cluster="prod", node_id="n1", clock=lambda: self.now_s)

    async def _refresh(self) -> None:
        self._workers.update(0, snapshot(self.worker.families()))

    async def scrape(self) -> dict[str, float]:
        await self.main.refresh()
        lines = [line.rpartition(" ") for line in self.main.exposition().decode().splitlines() if line[0] != "#"]
        return {series: float(value) for series, _, value in lines}


def aliases_of(*lines: str) -> dict[tuple[str, ...], float]:
    families = VaultAliases(cluster="prod", node_id="n1").build(text_string_to_metric_families("\n".join(lines)), 0)
    return {
        (sample.name, *(f"{label}={value}" for label, value in sorted(sample.labels.items()))): sample.value
        for family in families
        for sample in family.samples
    }


@pytest.mark.parametrize(("leader", "sealed", "active"), [(1, 0, 1), (0, 0, 0), (1, 1, 0)])
def test_only_an_unsealed_leader_is_active(leader: int, sealed: int, active: int) -> None:
    roles = f'holdfast_role{{role="leader"}} {leader}', f'holdfast_role{{role="follower"}} {1 - leader}'
    assert aliases_of(*roles, f"holdfast_sealed {sealed}") == {
        ("vault_core_active", "cluster=prod"): active,
        ("vault_core_unsealed", "cluster=prod"): 1 - sealed,
    }


def test_aliases_have_the_labels_and_the_meaning_of_vault() -> None:
    assert aliases_of(
        "holdfast_tokens 3",
        "holdfast_leases 4",
        "holdfast_term 7",
        'holdfast_autopilot_node_healthy{node_id="n2"} 0',
        'holdfast_rate_limit_refusals_total{quota="q",namespace="root"} 2',
        'holdfast_rate_limit_refusals_total{quota="q",namespace="aB3xz"} 3',
    ) == {
        ("vault_token_count", "cluster=prod"): 3,
        ("vault_expire_num_leases",): 7,
        ("vault_raft_storage_stats_term", "cluster=prod", "peer_id=n1"): 7,
        ("vault_autopilot_node_healthy", "node_id=n2"): 0,
        ("vault_quota_rate_limit_violation", "cluster=prod", "name=q"): 5,
    }


def test_pending_entries_are_those_committed_and_not_applied() -> None:
    aliases = aliases_of("holdfast_commit_index 250", "holdfast_applied_index 100")
    assert aliases["vault_raft_storage_stats_fsm_pending", "cluster=prod", "peer_id=n1"] == 150


async def test_a_timer_has_the_quantiles_of_all_processes_in_milliseconds() -> None:
    node = Node()
    node.main.process.core.requests.observe(0.002, 60)
    node.worker.process.core.requests.observe(0.04, 35)
    node.worker.process.core.requests.observe(3, 5)
    values = await node.scrape()
    quantiles = [values[f'vault_core_handle_request{{quantile="{quantile}"}}'] for quantile in (0.5, 0.9, 0.99)]
    assert quantiles == pytest.approx([2, 40, 3000], rel=0.1)
    assert values["vault_core_handle_request_count"] == 100
    assert values["vault_core_handle_request_sum"] == pytest.approx(16_520)


async def test_quantiles_cover_only_recent_requests_however_often_a_node_is_scraped() -> None:
    node = Node()
    slowest = 'vault_core_handle_request{quantile="0.99"}'
    node.worker.process.core.requests.observe(3)
    for node.now_s in (0, 0.1, 5, 9):
        assert (await node.scrape())[slowest] == pytest.approx(3000, rel=0.1)
    node.now_s = 11
    node.main.process.core.requests.observe(0.002)
    assert (await node.scrape())[slowest] == pytest.approx(2, rel=0.1)
    node.now_s = 21
    values = await node.scrape()
    assert math.isnan(values[slowest])
    assert values["vault_core_handle_request_count"] == 2


async def test_counters_have_vaults_type_and_no_suffix() -> None:
    node = Node()
    node.main.process.statuses[503] += 1
    node.worker.process.statuses[503] += 2
    assert (await node.scrape())['vault_core_response_status_code{code="503",type="5xx"}'] == 3
    assert b"# TYPE vault_core_response_status_code counter\n" in node.main.exposition()


async def test_json_has_timers_and_counters_under_dotted_names() -> None:
    node = Node()
    node.worker.process.core.logins.observe(0.25, 2)
    node.worker.process.core.audit_request_failures = 3
    summary = json.loads((await MetricsRenderer(node.main, Runtime()).render(prometheus=False, vault_api=True)).body)
    assert [(one["Name"], one["Count"], one["Mean"]) for one in summary["Samples"]] == [
        ("vault.core.handle_login_request", 2, 250)
    ]
    assert {one["Name"]: one["Sum"] for one in summary["Counters"]}["vault.audit.log_request_failure"] == 3


def test_nothing_has_vaults_names_unless_they_are_enabled() -> None:
    assert b"vault_" not in Metrics(version="").exposition()


async def test_token_series_are_bounded_and_keep_their_sum() -> None:
    node = Node()
    usage = Usage()
    usage.token_groups.by_ttl.update({(f"ns{number}", "1h"): number for number in range(1, 201)})
    node.main.add_collector(UsageDetails(lambda: usage))
    values = {series: value for series, value in (await node.scrape()).items() if "by_ttl" in series}
    assert len(values) == NAMESPACE_LABELS_MAX + 1
    assert sum(values.values()) == sum(range(201))
    assert values['vault_token_count_by_ttl{cluster="prod",creation_ttl="1h",namespace="ns200"}'] == 200


async def test_mount_tables_include_the_built_in_mounts_of_each_namespace() -> None:
    node = Node()
    usage = Usage(namespaces=2)
    usage.mounts.update({Kind.SECRET: 5, Kind.AUTH: 1})
    usage.local_mounts.update({Kind.SECRET: 2})
    node.main.add_collector(UsageDetails(lambda: usage))
    values = await node.scrape()
    series = 'vault_core_mount_table_num_entries{{cluster="prod",local="{}",type="{}"}}'
    counts = [values[series.format(local, kind)] for kind in ("logical", "auth") for local in ("false", "true")]
    assert counts == [7, 4, 3, 0]
