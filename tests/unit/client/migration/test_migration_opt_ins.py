"""An import into a cluster at an earlier feature level omits the parameters that make an object behave as in Vault."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from support.inputs.generated_snapshots import translate

from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault
from holdfast.client.migration.rules import SHARED_ENTITIES
from holdfast.client.migration.snapshot.report import Report, Severity
from holdfast.client.migration.snapshot.runner import _Sender
from holdfast.client.migration.snapshot.scope import Step
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.feature_level import FeatureLevel


@pytest.mark.parametrize("is_known", [True, False], ids=["earlier level", "earlier release"])
@pytest.mark.parametrize(
    ("kind", "path", "opt_in"),
    [
        ("auth role", "auth/azure/role/web", "vault_matching"),
        ("auth configuration", "auth/radius/config", "reauthenticate_on_renewal"),
    ],
)
def test_object_is_imported_without_its_opt_in_and_with_a_note(
    kind: str, path: str, opt_in: str, is_known: bool
) -> None:
    stored = []

    def send(step: Step) -> list[str]:
        if opt_in in step.data:
            if not is_known:
                raise InvalidArgument("the request has an unsupported parameter")
            FeatureLevel.V0_6.require(FeatureLevel.V0_7, opt_in)
        stored.append(step.data)
        return []

    is_dry_run = False
    report = Report(is_dry_run, "digest", 1)
    step = Step(kind, [path], path, {"token_ttl": 60, opt_in: True})
    with ThreadPoolExecutor(1) as pool:
        _Sender(send, report, pool, 0, lambda _: None).send_all([step])
    assert stored == [{"token_ttl": 60}]
    (note,) = report.select(Severity.NOTE)
    assert f"{opt_in}=true" in note.reason


@pytest.mark.parametrize(("level", "separated"), [(FeatureLevel.V0_6, []), (FeatureLevel.V0_7, ["auth/site/"])])
def test_only_a_local_auth_mount_gets_local_aliases(level: FeatureLevel, separated: list[str]) -> None:
    def check(step: Step) -> None:
        if "local_aliases" in step.data:
            level.require(FeatureLevel.V0_7, "local_aliases")

    vault = GeneratedVault()
    vault.mount("site/", "userpass", table="auth", local=True)
    vault.mount("shared/", "userpass", table="auth")
    vault.mount("keys/", "transit", local=True)
    report, steps = translate(vault, check)
    mounts = {step.names[0]: step.data for step in steps if step.kind == "mount"}
    assert mounts["auth/site/"]["local"]
    assert [name for name, data in mounts.items() if data.get("local_aliases")] == separated
    assert any(SHARED_ENTITIES in note.reason for note in report.select(Severity.NOTE)) != bool(separated)
