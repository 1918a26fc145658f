"""The values and labels of the metrics that have Vault's names. The expected series are those of Vault 1.21."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from holdfast.server.telemetry.vault_aliases import vault_aliases


def aliases_of(*lines: str) -> dict[tuple[str, ...], float]:
    families = vault_aliases(text_string_to_metric_families("\n".join(lines)), cluster="prod", node_id="n1")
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
