"""The parts of a rehearsal that need no node: IDs, the file of accepted differences, templates and arguments."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.processes.command import run_cli

from holdfast import installation
from holdfast.client.cli.migrate import rehearsal_output
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.accepted import finding_id, read_accepted
from holdfast.client.migration.rehearsal import report
from holdfast.client.migration.rehearsal.templates import Rule, find_rules, render
from holdfast.client.migration.replay.changes import Changes
from holdfast.client.migration.replay.comparison import Comparison
from holdfast.client.migration.replay.dry_run import UNKNOWN, Decision
from holdfast.client.migration.replay.entries import parse_entry
from holdfast.client.migration.replay.inventory import Inventory
from holdfast.client.migration.replay.report import Report
from holdfast.client.migration.replay.sizes import SizeLimits, find_excess
from holdfast.client.migration.snapshot.report import Finding, Severity


@pytest.mark.parametrize(
    ("kind", "name", "reason"),
    [
        ("token", "auth/ldap/login/{object} (accessor {varying})", "its auth method was not imported"),
        ("lease", "database/creds/{object}/{varying}", "its connection was not imported"),
        ("lease", "{object}/", "the leases of this mount are not imported ({varying}): revoke them in Vault"),
        ("storage entry", "{object}/wal", "Holdfast does not import this data (records: {varying})"),
        ("kv secret", "kv/{object} (the {varying} oldest versions)", "Holdfast retains at most 10,000 versions"),
    ],
)
def test_id_depends_on_the_object_but_not_on_counts_or_accessors(kind: str, name: str, reason: str) -> None:
    def make_id(**values: str) -> str:
        return finding_id(Finding(Severity.LEFT_OUT, kind, name.format(**values), reason.format(**values)))

    assert (
        make_id(object="a1", varying="7") == make_id(object="a1", varying="1,200") != make_id(object="a2", varying="7")
    )


def test_findings_have_the_released_json_form() -> None:
    result = report.Report("digest", 1)
    result.add(Finding(severity, "import", "kv/", "why", severity, "how", 2, ("a",)) for severity in report.TITLES)
    findings = rehearsal_output.as_json(result)["findings"]
    assert [item.pop("level") for item in findings] == ["blocker", "difference", "unverified", "accepted", "note"]
    texts = {"id": "failed", "check": "import", "subject": "kv/", "problem": "why", "fix": "how"}
    assert findings[0] == {**texts, "count": 2, "examples": ["a"]}


def test_first_entry_of_an_audit_device_is_not_an_application() -> None:
    seen = []
    comparison = Comparison(Inventory(), Changes(datetime.now(UTC)), Report(), seen.append)
    for path in ("sys/audit/test", "kv/a"):
        logged = {"type": "request", "time": "2026-01-01T00:00:00Z", "request": {"operation": "update", "path": path}}
        comparison.skip(parse_entry(logged, Inventory()))
    assert [observation.entry.call.path for observation in seen] == ["kv/a"]


def test_name_with_a_line_break_cannot_accept_another_difference(tmp_path: Path) -> None:
    result = report.Report("digest", 1)
    result.add([Finding(Severity.DIFFERENT, "import", f"x\n{'b' * 12} y\u2028{'c' * 12}", "\ud800", "a" * 12)])
    rehearsal_output.write_files(result, tmp_path)
    assert read_accepted(tmp_path / "differences.txt") == {"a" * 12}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line", ["0123456789ab", "0123456789AB\tZoë", "0123456789ab: retired", "0123456789ab;retired"])
def test_accepted_file_with_a_mark_or_another_case_or_separator(tmp_path: Path, encoding: str, line: str) -> None:
    (tmp_path / "accepted.txt").write_bytes(f"# für März\r\n{line}\r\n".encode(encoding))
    assert read_accepted(tmp_path / "accepted.txt") == {"0123456789ab"}


def test_accepted_file_rejects_a_line_without_an_id(tmp_path: Path) -> None:
    (tmp_path / "accepted.txt").write_text("# comment\n\n  0123456789ab retired\r\nmount nomad/\n")
    with pytest.raises(LocalError, match="line 4"):
        read_accepted(tmp_path / "accepted.txt")


def test_templated_rules_are_found_in_hcl_and_json() -> None:
    rules = {"a/{{x}}": {"capabilities": ["read"]}, "b/{{x}}": {"policy": "deny"}, "c": {"capabilities": ["deny"]}}
    hcl = 'path "a/{{x}}" { capabilities = ["read"] }\npath "b/{{x}}" { capabilities = ["read", "deny"] }'
    for text in (hcl, json.dumps({"path": rules}), json.dumps({"path": [{key: [rules[key]]} for key in rules]})):
        assert list(find_rules(text)) == [Rule("a/{{x}}", denies=False), Rule("b/{{x}}", denies=True)]


@pytest.mark.parametrize(
    ("value", "path"), [("org/repo", "kv/org/repo/any"), ("+", "kv/any/any"), ("", None), ("https://a", None)]
)
def test_template_is_rendered_to_a_path_that_vault_can_serve(value: str, path: str | None) -> None:
    assert render("kv/{{ name }}/*", {"name": value}) == path
    assert render("kv/{{other}}/*", {"name": value}) is None


@pytest.mark.parametrize(
    ("data", "length", "is_certain"),
    [
        ({"a": UNKNOWN}, "", None),
        ({"a": UNKNOWN}, "10001", True),
        ({"a": "x" * 10_000}, "", True),
        ({"a": [UNKNOWN] * 3}, "", False),
        ({"a": [UNKNOWN] * 3}, "100", None),
        ({"batch_input": [{}] * 5}, "20000", None),
        ({"ciphertext": UNKNOWN}, "20000", None),
        ({"batch_input": [{}] * 6}, "", True),
        ({"a": [[[1]]]}, "", True),
    ],
)
def test_logged_request_is_compared_with_the_size_limits(data: dict, length: str, *, is_certain: bool | None) -> None:
    limits = SizeLimits(data_bytes=10_000, batch_bytes=20_000, batch_items=5, depth=3)
    excess = find_excess(data, {"content-length": [length or UNKNOWN]}, limits)
    assert (excess and excess.is_certain) is is_certain


@pytest.mark.parametrize(("errors", "advice"), [(["permission denied"], "Remove"), (["permission denied", ""], "Keep")])
def test_advice_keeps_a_capability_that_the_log_shows_in_use(errors: list[str], advice: str) -> None:
    result = Report()
    comparison = Comparison(Inventory(), Changes(datetime.now(UTC)), result)
    decision = Decision("allowed", operation="read", route="kv:{path}", rule="kv/*", rule_policies=("app",))
    logged = {
        "type": "response",
        "time": "2026-01-01T00:00:00Z",
        "auth": {"policies": ["app"]},
        "request": {"operation": "read", "path": "kv/a"},
    }
    for error in errors:
        comparison.add(parse_entry(logged | {"error": error}, Inventory()), decision)
    comparison.finish()
    assert [finding.fix.split()[0] for finding in result.findings] == [advice]


def test_missing_server_is_reported_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installation, "has_node", lambda: False)
    ended = run_cli({}, tmp_path, "migrate rehearse missing.snap")
    assert (ended.code, "only the client is installed" in ended.err) == (1, True)


def test_report_does_not_replace_the_accepted_file(tmp_path: Path) -> None:
    (tmp_path / "differences.txt").write_text("0123456789ab\n")
    ended = run_cli({}, tmp_path, f"migrate rehearse -report={tmp_path} -accepted={tmp_path}/differences.txt a.snap")
    assert (ended.code, "would replace" in ended.err) == (1, True)
