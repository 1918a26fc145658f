"""The snapshot import runner: batches, rejections, accounting, OpenBao's layout, and unusual KV records."""

from collections.abc import Iterator
from unittest import mock

import pytest
from support.inputs.generated_snapshots import open_generated, translate

from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault
from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter, encode_message
from holdfast.client.cli.migrate.snapshot_output import exit_code
from holdfast.client.cli.output import errors as cli_errors
from holdfast.client.migration.snapshot import importer
from holdfast.client.migration.snapshot.errors import SnapshotError, Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.report import Report
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import kv
from holdfast.proto.errors import HoldfastError, InvalidArgument, Unavailable


def findings(report: Report) -> dict[str, str]:
    return {finding.name: finding.severity.value for finding in report.findings}


def reject_bad(step: Step) -> None:
    if any("bad" in name for name in step.names):
        raise InvalidArgument("no")


def test_a_rejected_batch_loses_only_its_invalid_items() -> None:
    names = [f"bad{number}" if number in (3, 77) else f"good{number}" for number in range(250)]

    def stage(scope: Scope) -> Iterator[Step]:
        yield from scope.batches("item", "import", "items", ((name, name) for name in names))
        yield scope.step("other", "after", "other")
        assert scope.has_failed("item", "bad77")

    report, accepted = translate(SnapshotWriter(), reject_bad, stages=[stage], concurrency=4)
    assert sorted(item for step in accepted for item in step.data.get("items", ())) == sorted(names)[2:]
    assert accepted[-1].path == "other"
    assert (findings(report), exit_code(report)) == ({"bad3": "left_out", "bad77": "left_out"}, 3)
    assert report.imported["item"] == 248


def test_a_rejected_restriction_sends_its_fallback_and_sets_the_exit_code() -> None:
    def stage(scope: Scope) -> Iterator[Step]:
        yield scope.step("rule", "bad", "rule", restriction=True, fallback=[scope.step("user", "amy", "disable")])

    report, accepted = translate(SnapshotWriter(), reject_bad, stages=[stage])
    assert ([step.path for step in accepted], exit_code(report)) == (["disable"], 4)


def test_a_rejected_fallback_stops_the_import() -> None:
    def stage(scope: Scope) -> Iterator[Step]:
        yield scope.step("rule", "bad", "rule", restriction=True, fallback=[scope.step("user", "bad", "disable")])

    with pytest.raises(InvalidArgument):
        translate(SnapshotWriter(), reject_bad, stages=[stage])


def test_an_import_that_the_cluster_stops_does_not_exit_as_if_nothing_was_changed() -> None:
    vault, client = GeneratedVault(), mock.Mock()
    vault.put("core/audit", {"entries": [{"path": "file/", "type": "file", "uuid": "a"}]})
    client.logical.read.return_value.data = {"detailed": []}
    client.logical.write.side_effect = InvalidArgument("the directory does not exist")
    with open_generated(vault) as barrier, pytest.raises(HoldfastError, match="import is incomplete") as raised:
        importer.run_import(client, barrier, importer.plan_import(barrier), concurrency=1)
    assert cli_errors.exit_code(raised.value) == 2


def test_an_unavailable_cluster_stops_the_import_instead_of_losing_objects() -> None:
    def fail(step: Step) -> None:
        raise Unavailable("no leader")

    with pytest.raises(Unavailable):
        translate(SnapshotWriter(), fail, stages=[lambda scope: scope.batches("item", "import", "items", [("a", 1)])])


def test_an_unknown_field_is_unsupported_only_if_it_is_set() -> None:
    stored = {"ttl": 1_500_000_000, "Name": "a", "off": False, "never": "0001-01-01T00:00:00Z", "group": {"x": 0}}
    assert Fields(stored).seconds("ttl").copy(name="Name").finish() == {"ttl": 2, "name": "a"}
    with pytest.raises(Unsupported, match=r"settings: bound_regions$"):
        Fields(stored | {"bound_regions": ["eu"]}).seconds("ttl").ignore("Name").finish()


def test_a_declared_field_is_copied_even_if_a_translator_has_read_it() -> None:
    fields = Fields(
        {"key_type": "ca", "MaxTTL": 10**9, "port": 22}, {"key_type": "value", "max_ttl": "duration", "port": "value"}
    )
    assert fields.take("key_type") == "ca"
    assert fields.ignore("port").finish() == {"key_type": "ca", "max_ttl": 1}


@pytest.mark.parametrize(("first", "second"), [("policies", "Policies"), ("Policies", "policies")])
def test_a_parameter_is_copied_from_the_only_spelling_that_is_set(first: str, second: str) -> None:
    declared = {"policies": "value"}
    assert Fields({first: ["a"], second: []}, declared).finish() == {"policies": ["a"]}
    assert Fields({first: [], second: ["a"]}, declared).finish() == {"policies": ["a"]}
    with pytest.raises(Unsupported, match="several settings could be policies: Policies, policies"):
        Fields({first: ["a"], second: ["b"]}, declared).finish()


def test_a_decoding_error_never_quotes_the_record() -> None:
    def stage(scope: Scope) -> Iterator[Step]:
        with scope.translating("role", "web"):
            int("the-password")
        yield scope.step("role", "db", "role", {"ttl": int("the-password")})

    with pytest.raises(SnapshotError, match="unexpected record format") as caught:
        translate(SnapshotWriter(), stages=[stage])
    assert "the-password" not in str(caught.value)


def translate_kv(scope: Scope) -> Iterator[Step]:
    scope.records.ignore("sys/")
    for mount in scope.namespace.find_mounts("mounts", "kv"):
        yield from kv.translate(scope.for_mount(mount))


def test_openbao_namespaces_have_their_own_mount_tables() -> None:
    bao = SnapshotWriter()
    bao.put("core/namespaces/u1", {"id": "Aa1", "uuid": "u1", "path": "team/"})
    bao.put("namespaces/u1/core/namespaces/u2", {"id": "Bb2", "uuid": "u2", "path": "team/web/"})
    for tree, namespace_id in (("", "root"), ("namespaces/u2/", "Bb2")):
        bao.put(f"{tree}core/mounts/m", {"path": "kv/", "type": "kv", "uuid": "m", "namespace_id": namespace_id})
        bao.put(f"{tree}logical/m/a", {"in": namespace_id})
    bao.put("namespaces/u1/core/future", {})
    report, accepted = translate(bao, stages=[translate_kv])
    assert [(step.path, step.data["secrets"][0]["data"]) for step in accepted] == [
        ("kv/", {"in": "root"}),
        ("team/web/kv/", {"in": "Bb2"}),
    ]
    assert findings(report) == {"team/core/future": "left_out"}


def test_a_damaged_kv_secret_affects_no_other_secret() -> None:
    vault = GeneratedVault()
    vault.add_secret("good", [{"a": "b"}])
    vault.add_secret("not-json", [b"{"])
    vault.add_secret("inconsistent", [{"a": "b"}], {3: 2})
    del vault.stored[vault.add_secret("no-data", [{"a": "b"}, {"a": "c"}])[0]]
    vault.put(f"{vault.kv_prefix.rsplit('/', 2)[0]}/unconverted", {"a": "b"})
    report, [step] = translate(vault, stages=[translate_kv])
    secrets = {secret["path"]: secret["versions"] for secret in step.data["secrets"]}
    assert {path: ["data" in version for version in versions] for path, versions in secrets.items()} == {
        "good": [True],
        "not-json": [False],
        "no-data": [False, True],
    }
    names = ("not-json (version 1)", "inconsistent", "no-data (version 1)", "*")
    assert findings(report) == {f"secret/{name}": "left_out" for name in names}


def test_the_newest_versions_survive_when_a_large_history_is_rejected_in_part() -> None:
    vault = GeneratedVault()
    vault.add_secret("large", [{"text": "x" * 200_000}] * 4)

    def reject_second(step: Step) -> None:
        if step.data["secrets"][0]["versions"][0]["version"] == 2:
            raise InvalidArgument("too deep")

    report, accepted = translate(vault, reject_second, stages=[translate_kv])
    assert [step.data["secrets"][0]["versions"][0]["version"] for step in accepted] == [4, 3]
    assert findings(report) == {"secret/large (version 2 and older)": "left_out"}
    assert report.imported["kv secret"] == 1


def test_a_history_beyond_the_limit_keeps_its_newest_versions_and_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.client.migration.snapshot.translators.kv.VERSIONS_MAX", 1000)
    vault = GeneratedVault()
    vault.add_secret("long", [{}] * 1002, {7: 5000})
    report, [step] = translate(vault, stages=[translate_kv])
    [secret] = step.data["secrets"]
    assert (secret["max_versions"], secret["oldest_version"], secret["versions"][0]["version"]) == (5000, 3, 3)
    assert findings(report) == {"secret/long": "note", "secret/long (the 2 oldest versions)": "left_out"}


def test_expiry_that_the_mount_disables_is_not_enabled_by_the_import() -> None:
    vault = GeneratedVault()
    vault.put(f"{vault.kv_prefix}config", encode_message({3: encode_message({1: -1})}))
    vault.add_secret("a", [{}], {9: encode_message({1: 3600})})
    _, [config, step] = translate(vault, stages=[translate_kv])
    assert "delete_version_after" not in config.data.keys() | step.data["secrets"][0].keys()


def test_a_setting_that_vault_overrides_with_the_mounts_is_imported_as_written() -> None:
    vault = GeneratedVault()
    vault.put(f"{vault.kv_prefix}config", encode_message({1: 5, 3: encode_message({1: 60})}))
    vault.add_secret("a", [{}], {7: 2, 9: encode_message({1: 3600})})
    report, [_, step] = translate(vault, stages=[translate_kv])
    [secret] = step.data["secrets"]
    assert (secret["max_versions"], secret["delete_version_after"]) == (2, 3600)
    assert not findings(report)


def test_disabled_key_rotation_is_imported() -> None:
    stored = {"Disabled": True, "MaxOperations": 3_865_470_566, "Interval": 0}
    with mock.patch.object(Records, "rotation_config", stored):
        steps = translate(SnapshotWriter())[1]
    assert [step.data["enabled"] for step in steps if step.path == "sys/rotate/config"] == [False]
