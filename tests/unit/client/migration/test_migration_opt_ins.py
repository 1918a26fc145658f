"""An import into a cluster at an earlier feature level omits the parameters that make a role behave as in Vault."""

from concurrent.futures import ThreadPoolExecutor

from holdfast.client.migration.snapshot.report import Report, Severity
from holdfast.client.migration.snapshot.runner import _Sender
from holdfast.client.migration.snapshot.scope import Step
from holdfast.storage.feature_level import FeatureLevel


def test_role_is_imported_without_its_opt_in_and_with_a_note() -> None:
    stored = []

    def send(step: Step) -> list[str]:
        if "vault_matching" in step.data:
            FeatureLevel.V0_6.require(FeatureLevel.V0_7, "vault_matching")
        stored.append(step.data)
        return []

    is_dry_run = False
    report = Report(is_dry_run, "digest", 1)
    step = Step("auth role", ["web"], "auth/azure/role/web", {"bound_group_ids": "g", "vault_matching": True})
    with ThreadPoolExecutor(1) as pool:
        _Sender(send, report, pool, 0, lambda _: None).send_all([step])
    assert stored == [{"bound_group_ids": "g"}]
    (note,) = report.select(Severity.NOTE)
    assert "vault_matching=true" in note.reason
