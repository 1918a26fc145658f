"""Vault's JSON format of the metrics: intervals on Vault's API, and totals otherwise."""

import json

from holdfast.cluster.runtime import Runtime
from holdfast.server.sys.metrics import MetricsRenderer
from holdfast.server.telemetry.metrics import Metrics


async def test_json_covers_the_last_completed_interval_on_vaults_api() -> None:
    now_s, metrics = 1_800_000_003.0, Metrics(version="")
    renderer = MetricsRenderer(metrics, Runtime(wall_clock=lambda: now_s))

    async def requests(*, vault_api: bool = True) -> tuple[str, list[tuple[float, float]]]:
        summary = json.loads((await renderer.render(prometheus=False, vault_api=vault_api)).body)
        entries = [entry for entry in summary["Counters"] + summary["Samples"] if "method" in entry["Labels"]]
        assert not vault_api or all(type(one["Count"]) is int and one["Rate"] == one["Sum"] / 10 for one in entries)
        return summary["Timestamp"][11:19], [(entry["Count"], entry["Sum"]) for entry in entries]

    metrics.calls.call_done("Vault/read", "OK", 0.5)
    assert await renderer.summaries.step() == 7
    assert await requests() == ("08:00:00", [(1, 1), (1, 0.5)])
    now_s += 7
    assert await renderer.summaries.step() == 10
    for _ in range(2):
        metrics.calls.call_done("Vault/read", "OK", 0.125)
    assert await requests() == ("08:00:00", [(1, 1), (1, 0.5)])
    now_s += 10
    await renderer.summaries.step()
    assert await requests() == ("08:00:10", [(2, 2), (2, 0.25)])
    now_s += 10
    await renderer.summaries.step()
    assert await requests() == ("08:00:20", [])
    assert await requests(vault_api=False) == ("08:00:30", [(3, 3), (3, 0.75)])
    exposition = (await renderer.render(prometheus=True, vault_api=True)).body
    assert b'holdfast_requests_total{method="Vault/read",outcome="OK"} 3.0' in exposition
