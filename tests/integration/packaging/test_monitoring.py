"""The files in packaging/monitoring, against a real Prometheus that scrapes a primary and its secondary."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families
from reference.metrics import pages
from support.checkout import ROOT
from support.processes.running import configured, eventually, running_cluster
from support.pytest_plugins.prerequisites import require
from support.servers.prometheus import prometheus, scrape_job

from holdfast.proto.errors import Overloaded

MONITORING = ROOT / "packaging/monitoring"


def dashboard_queries() -> list[str]:
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel.get("targets", ())]


def alert_rules() -> list[dict[str, Any]]:
    groups = yaml.safe_load((MONITORING / "alerts.yaml").read_text())["groups"]
    return [rule for group in groups for rule in group["rules"]]


def test_the_alert_rules_pass_their_unit_tests() -> None:
    command = [require("promtool"), "test", "rules", "alerts_test.yaml"]
    result = subprocess.run(command, cwd=MONITORING, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    tested = set(re.findall(r'alertname="(\w+)"', (MONITORING / "alerts_test.yaml").read_text()))
    assert tested == {rule["alert"] for rule in alert_rules()}


def test_the_alert_rules_use_only_metrics_that_exist() -> None:
    known = set(re.findall(r"^\| `(\w+)`", pages()["metrics.md"], re.MULTILINE))
    used = {name for rule in alert_rules() for name in re.findall(r"holdfast_\w+", rule["expr"])}
    assert used - known == set()


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.requires("prometheus")
def test_every_dashboard_query_returns_data(tmp_path: Path) -> None:
    with (
        running_cluster(1, configured(telemetry={"usage_interval": "1s"})) as primary,
        running_cluster(1, configured(telemetry={"vault_aliases": False})) as secondary,
        prometheus(tmp_path, MONITORING / "alerts.yaml", [scrape_job("holdfast", primary)]) as query,
        primary.client() as client,
    ):
        write = client.logical.write
        write("sys/replication/dr/primary/enable", {})
        token = write("sys/replication/dr/primary/secondary-token", {"id": "backup"}).data["token"]
        with secondary.client() as other:
            other.logical.write("sys/replication/dr/secondary/enable", {"token": token})
        write("sys/mounts/private-mount", {"type": "kv"})
        write("sys/quotas/rate-limit/tight", {"path": "private-mount/", "rate": 1, "interval": "1h"})
        write("sys/network-rules/rule/office", {"path": "secret", "cidrs": "10.0.0.0/8"})
        write("private-mount/data/private-name", {"data": {"key": "value"}})
        with primary.client(timeout_s=5) as limited, pytest.raises(Overloaded):
            limited.logical.read("private-mount/data/private-name")
        pending = {text.replace("$job", "holdfast").replace("$__rate_interval", "5m") for text in dashboard_queries()}

        def all_have_data() -> bool:
            client.kv.put("app", {"key": "value"})
            pending.difference_update([expression for expression in pending if query(expression)])
            return not pending

        try:
            eventually(all_have_data, "every query returns data", every_s=1)
        finally:
            assert not pending
        eventually(lambda: query("sum(vault_secret_kv_count)") == [2], "both secrets are counted", every_s=0.5)
        staged = 'ALERTS{alertname="HoldfastStagedNetworkRuleViolated", rule="office"}'
        eventually(lambda: query(staged), "the staged rule raises its alert", every_s=0.5)
        assert query('ALERTS{severity="critical", alertstate="firing"}') == []

        text = primary.metrics(primary.cluster.nodes[0])
        assert "private-" not in text
        aliases = {family.name for family in text_string_to_metric_families(text) if family.name.startswith("vault_")}
        # After a scrape that exceeds its interval, there is no data until the next scrape.
        eventually(lambda: query("vault_core_active * vault_core_unsealed") == [1], "the node is active", every_s=0.5)
        violations = 'vault_quota_rate_limit_violation{name="tight"} > 0'
        eventually(lambda: query(violations), "the violation is counted", every_s=0.5)
        documentation = pages()["metrics.md"]
        assert len(aliases) > 10
        assert [alias for alias in aliases if f"`{alias}`" not in documentation] == []
        assert "vault_" not in secondary.metrics(secondary.cluster.nodes[0])
