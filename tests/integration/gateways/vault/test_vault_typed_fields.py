"""Fields that clients with static types decode as integers or enumerations."""

from collections.abc import Iterator
from contextlib import closing

import pytest
from support.processes.running import Running, configured, own_cluster, running_cluster
from support.vault.vault_snapshots import Api

running = own_cluster(1)


@pytest.fixture
def api(running: Running, vault_mode: bool) -> Iterator[Api]:
    running.set_vault_mode(enabled=vault_mode)
    with closing(Api.of_cluster(running)) as api:
        yield api


@pytest.mark.both_modes
def test_json_metrics_have_integers_and_vault_names(api: Api) -> None:
    summary = api.call("GET", "sys/metrics")
    gauges = {gauge["Name"]: gauge["Value"] for gauge in summary["Gauges"]}
    assert gauges["vault.core.unsealed"] == 1
    assert gauges["vault.raft_storage.stats.applied_index"] == gauges["holdfast_applied_index"]
    numbers = [gauge["Value"] for gauge in summary["Gauges"]]
    numbers += [entry["Count"] for entry in summary["Counters"] + summary["Samples"]]
    floats = [number for number in numbers if isinstance(number, float)]
    assert not any(number.is_integer() for number in floats)
    assert floats, "fractions are kept"


@pytest.mark.slow
def test_gauges_are_rounded_on_request() -> None:
    settings = configured(telemetry={"integer_gauges": True})
    with running_cluster(1, settings) as running, closing(Api.of_cluster(running)) as api:
        assert {type(gauge["Value"]) for gauge in api.call("GET", "sys/metrics")["Gauges"]} == {int}
