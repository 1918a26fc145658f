"""How the source's version is found and named, and what it means for a record that lacks a field."""

from typing import Any

import pytest
from support.checkout import ROOT
from support.inputs.generated_snapshots import translate
from support.vault.vault_versions import VERSIONS

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter
from holdfast.client.migration.snapshot.report import Severity
from holdfast.common.migration.comparison import Schema
from holdfast.common.migration.version_table import FIELDS, find_missing_restrictions
from holdfast.common.migration.versions import TESTED_IMPORTS, TESTED_ROLLBACKS, Version, format_number, format_releases


def vault_with(history: str, mount: str, records: dict[str, Any]) -> SnapshotWriter:
    """Return a Vault that has run some versions, with the records of one mount."""
    vault = SnapshotWriter()
    table, folder = ("auth", "auth") if mount.startswith("auth/") else ("mounts", "logical")
    entry = {"path": "m/", "type": mount.removeprefix("auth/"), "uuid": "u", "accessor": "m_1"}
    vault.put(f"core/{table}", {"entries": [entry]})
    for version in history.split():
        vault.put(f"core/versions/{version}", {})
    for name, value in records.items():
        vault.put(f"{folder}/u/{name}", value)
    return vault


@pytest.mark.parametrize(
    ("history", "mount", "name", "is_tested"),
    [
        ("", "kv", "Vault before 1.9", False),
        ("1.9.3 1.14.9", "kv", "Vault 1.14.9", False),
        ("1.9.3 1.21.4", "kv", "Vault 1.21.4", True),
        ("2.0.1", "agent_registry", "Vault 2.0.1", True),
        ("2.0.1", "kv", "OpenBao 2.0.1", False),
        ("2.1.0", "agent_registry", "Vault 2.1.0", False),
    ],
)
def test_source_is_the_newest_version_in_the_history(history: str, mount: str, name: str, is_tested: bool) -> None:
    version = translate(vault_with(history, mount, {}))[0].version
    assert str(version) == name
    assert Version.parse(name) == version
    for warning in (version.import_warning, version.rollback_warning):
        assert warning == "" if is_tested else name in warning


def test_source_with_a_replication_log_is_vault_enterprise() -> None:
    vault = vault_with("1.21.4", "kv", {})
    vault.put("wal/logs/00000000/1", {})
    assert "Vault Enterprise 1.21.4 is untested" in translate(vault)[0].version.rollback_warning


@pytest.mark.parametrize(
    ("health", "is_tested", "is_refused"),
    [
        ({"version": "1.1.3"}, False, True),
        ({"version": "1.14.9"}, False, False),
        ({"version": "1.21.4+ent", "enterprise": True}, False, False),
        ({"version": "2.0.1", "enterprise": False}, True, False),
        ({"version": "2.0.1"}, False, False),
    ],
)
def test_rollback_is_tested_only_for_some_community_releases(health: Any, is_tested: bool, is_refused: bool) -> None:
    version = Version.from_health(health)
    assert (version.is_among(TESTED_ROLLBACKS), bool(version.rollback_refusal)) == (is_tested, is_refused)


@pytest.mark.parametrize(
    ("history", "stored", "is_allowed"),
    [
        *((history, {}, True) for history in ("", "1.14.9", "1.16.9", "1.17.5")),
        *((history, {}, False) for history in ("1.16.10", "1.17.6", "1.14.9 1.21.4", "2.0.1")),
        ("", {"allow_empty_principals": False}, False),
    ],
)
def test_ssh_role_signs_without_principals_only_if_the_source_does(history: str, stored: Any, is_allowed: bool) -> None:
    _, steps = translate(vault_with(history, "ssh", {"roles/host": {"key_type": "ca", **stored}}))
    assert [step.data["allow_empty_principals"] for step in steps if step.kind == "ssh role"] == [is_allowed]


@pytest.mark.parametrize(("history", "is_withheld"), [("", True), ("1.10.3", True), ("1.10.3 1.11.0", False)])
def test_auth_method_is_withheld_while_its_legacy_mfa_applies(history: str, is_withheld: bool) -> None:
    records = {"mfa_config": {"type": "duo"}, "duo/access": {"host": "duo"}, "config": {"CaseSensitiveNames": False}}
    report, steps = translate(vault_with(history, "auth/ldap", records))
    assert report.has_failed("auth method", "auth/m/") == is_withheld
    assert any(step.path == "auth/m/config" for step in steps) != is_withheld


@pytest.mark.parametrize(
    ("history", "mount", "record", "is_set"),
    [("", "ldap", "config", False), ("1.21.4", "ldap", "config", True), ("", "kerberos", "config/ldap", True)],
)
def test_group_cn_is_case_sensitive_as_in_the_source(history: str, mount: str, record: str, is_set: bool) -> None:
    _, steps = translate(vault_with(history, f"auth/{mount}", {record: {"url": "ldap://127.0.0.1"}}))
    config = [step.data for step in steps if step.path == f"auth/m/{record}"][-1]
    assert config["use_pre111_group_cn_behavior"] == is_set


@pytest.mark.parametrize(
    ("version", "route", "missing"),
    [
        ("1.9.3", "pki/roles/*", ["allow_wildcard_certificates", "serial_number_source"]),
        ("1.9.4", "pki/roles/*", ["serial_number_source"]),
        ("1.14.9", "auth/ldap/config", []),
        ("1.16.9", "ssh/roles/*", ["allow_empty_principals"]),
        ("1.16.10", "ssh/roles/*", []),
        ("1.20.0", "sys/quotas/rate-limit/*", []),
    ],
)
def test_untested_version_lacks_only_later_restrictions(version: str, route: str, missing: list[str]) -> None:
    assert find_missing_restrictions(route, Version.parse(version)) == missing


@pytest.mark.parametrize(("schema", "lost"), [("openldap", []), ("ad", ["auth/m/schema"])])
def test_ldap_schema_withholds_no_login(schema: str, lost: list[str]) -> None:
    report, _ = translate(vault_with("2.0.1", "auth/ldap", {"config": {"schema": schema}}))
    assert [item.name for item in report.findings if item.severity is not Severity.NOTE] == lost


@pytest.mark.parametrize(("stored", "imported"), [({}, False), ({"namespace_in_state": True}, True)])
def test_absent_field_does_not_get_the_current_default(stored: Any, imported: bool) -> None:
    _, steps = translate(vault_with("1.21.4", "auth/jwt", {"config": stored}))
    assert [step.data["namespace_in_state"] for step in steps if step.path == "auth/m/import/config"] == [imported]


def test_empty_field_of_an_old_record_equals_only_the_earlier_behavior() -> None:
    schema = Schema("sys/quotas/rate-limit/*")
    assert not schema.find_differences({"group_by": "ip"}, {"group_by": ""})
    assert schema.find_differences({"group_by": "none"}, {"group_by": ""})


def test_manual_names_the_tested_versions_and_the_fields_that_an_import_sets() -> None:
    page = (ROOT / "docs/reference/migration-versions.md").read_text()
    assert tuple(map(format_number, TESTED_IMPORTS)) == VERSIONS
    assert f"| from Vault | {format_releases(TESTED_IMPORTS)} |" in page
    assert f"| back to Vault | {format_releases(TESTED_ROLLBACKS)} |" in page
    names = {name for fields in FIELDS.values() for name, field in fields.items() if field.absent is not None}
    assert {name for name in names if f"`{name}`" not in page} == set()
