"""What the snapshot import does with mounts, policies, quotas and audit devices that it cannot carry over."""

from collections.abc import Callable
from typing import Any

import pytest
from support.inputs.generated_snapshots import translate

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter
from holdfast.client.migration.snapshot.errors import SnapshotError
from holdfast.client.migration.snapshot.report import Report, Severity
from holdfast.client.migration.snapshot.scope import Step
from holdfast.proto.errors import FailedPrecondition

QUOTA = {"name": "slow", "type": "rate-limit", "namespace_path": "root", "rate": 5, "interval": 10**9}


def vault_with(records: dict[str, Any], **entry: Any) -> SnapshotWriter:
    """Return a Vault with one secret in `kv/`, and further records."""
    vault = SnapshotWriter()
    vault.put("core/mounts", {"entries": [{"path": "kv/", "type": "kv", "uuid": "u", "accessor": "kv_1", **entry}]})
    for name, value in {"logical/u/app": {"password": "x"}, **records}.items():
        vault.put(name, value)
    return vault


def rejecting(*prefixes: str) -> Callable[[Step], None]:
    def check(step: Step) -> None:
        if step.path.startswith(prefixes) and not step.data.get("block"):
            raise FailedPrecondition("rejected by the test")

    return check


def withheld(report: Report) -> set[tuple[str, str]]:
    return {(finding.kind, finding.name) for finding in report.select(Severity.WITHHELD)}


def imports_mount(steps: list[Step]) -> bool:
    return any("kv" in step.path.split("/") for step in steps)


@pytest.mark.parametrize(
    ("stored", "imported"),
    [
        (None, {"lockout_threshold": 5}),
        ({"lockout_threshold": 2}, {"lockout_threshold": 2}),
        ({"disable_lockout": True}, {"lockout_threshold": 5, "lockout_disable": True}),
    ],
)
def test_an_approle_mount_keeps_its_lockout(stored: Any, imported: dict[str, Any]) -> None:
    config = {"user_lockout_config": stored}
    entry = {"path": "apps/", "type": "approle", "uuid": "a", "accessor": "a_1", "config": config}
    report, steps = translate(vault_with({"core/auth": {"entries": [entry]}}))
    (step,) = (step for step in steps if step.path == "sys/import/mount/auth/apps")
    assert (step.data["config"]["user_lockout_config"], report.select(Severity.LEFT_OUT)) == (imported, [])


def test_a_rejected_lockout_withholds_its_auth_method() -> None:
    entries = [{"path": f"{name}/", "type": "userpass", "uuid": name, "accessor": name} for name in ("a", "ab")]
    records: dict[str, Any] = {f"auth/{name}/user/amy": {"PasswordHash": "aGFzaA=="} for name in ("a", "ab")}
    locked = {"core/login/lockedUsers/root/ab/Amy": b"4000000000"}
    vault = vault_with({"core/auth": {"entries": entries}, **records, **locked})

    def mounts_with_users(steps: list[Step]) -> set[str]:
        return {step.path.split("/")[1] for step in steps if step.kind == "user"}

    _, steps = translate(vault)
    assert [user["name"] for step in steps if step.kind == "user lockout" for user in step.data["users"]] == ["amy"]
    assert mounts_with_users(steps) == {"a", "ab"}
    report, steps = translate(vault, rejecting("sys/locked-users/"))
    assert withheld(report) == {("user lockout", "auth/ab/Amy"), ("auth method", "auth/ab/")}
    assert mounts_with_users(steps) == {"a"}


def test_a_mount_with_an_unknown_setting_is_withheld() -> None:
    assert imports_mount(translate(vault_with({}, config={"force_no_cache": True}))[1])
    report, steps = translate(vault_with({}, config={"allowed_clients": ["a"]}))
    assert (withheld(report), imports_mount(steps)) == ({("mount", "kv/")}, False)


@pytest.mark.parametrize(("quota", "rejected"), [({"secondary_rate": 1}, "nothing"), ({}, "sys/quotas/")])
def test_a_quota_that_is_lost_withholds_its_mount_or_stops_the_import(quota: dict[str, Any], rejected: str) -> None:
    on_mount = vault_with({"sys/quotas/rate-limit/slow": {**QUOTA, **quota, "mount_path": "kv/"}})
    report, steps = translate(on_mount, rejecting(rejected))
    assert (withheld(report), imports_mount(steps)) == ({("rate-limit quota", "slow"), ("mount", "kv/")}, False)
    with pytest.raises(SnapshotError, match="quota slow"):
        translate(vault_with({"sys/quotas/rate-limit/slow": {**QUOTA, **quota}}), rejecting(rejected))


@pytest.mark.parametrize(
    ("name", "record"),
    [
        ("sys/policy/app", {"Raw": "", "Expiration": "2030-01-01T00:00:00Z"}),
        ("sys/policy/app", b"not JSON"),
        ("sys/policy/app", {"Raw": "the cluster rejects this"}),
        ("sys/policy-rgp/app", {"Raw": "main = rule { false }"}),
    ],
)
def test_a_policy_that_is_lost_blocks_its_tokens(name: str, record: Any) -> None:
    report, steps = translate(vault_with({name: record}), rejecting("sys/import/policy"))
    assert withheld(report) == {("policy", "app")}
    assert [step.data for step in steps if step.kind == "policy"] == [{"name": "app", "block": True}]


def test_a_sentinel_endpoint_policy_stops_the_import() -> None:
    with pytest.raises(SnapshotError, match="Sentinel"):
        translate(vault_with({"sys/policy-egp/hours": {}}))


def test_a_lost_audit_device_is_reported_and_the_import_stops_without_any() -> None:
    vault = vault_with({"core/audit": {"entries": [{"path": "file/", "type": "file", "uuid": "a"}]}})
    assert withheld(translate(vault, rejecting("sys/import/audit/device"))[0]) == {("audit device", "file/")}
    with pytest.raises(SnapshotError, match=r"audit devices.*serves no requests.*file/ was not imported, because the"):
        translate(vault, rejecting("sys/import/audit/"))
