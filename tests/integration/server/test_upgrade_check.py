"""`holdfast operator upgrade-check` against a node of the previous release."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.checkout import ROOT
from support.processes.command import Holdfast
from support.processes.running import Running, configure, eventually, running_cluster
from support.released import LAST_RELEASE, install
from support.released.below_floor import install_old
from support.servers.moto_server import moto_server
from support.upgrade_examples import EXAMPLES, write_examples
from support.upgrade_examples.policies import rule

from holdfast.client.cli.operator.upgrade_check import review
from holdfast.client.local import LocalCluster
from holdfast.client.upgrade import survey
from holdfast.client.upgrade.changes import CHANGES, administrators, empty_variables, vault_forms
from holdfast.client.upgrade.check import Outage
from holdfast.client.upgrade.preconditions import PRECONDITIONS
from holdfast.client.upgrade.report import check_upgrade

pytestmark = pytest.mark.slow

DATABASE = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/a",
    "username": "a",
    "password": "b",
    "verify_connection": False,
}
SYSTEM_TTL_S = 1000 * 3600
LONG_TTL = {"max_lease_ttl": "2000h"}
OBJECTS: dict[str, dict[str, Any]] = {
    "sys/namespaces/team": {},
    "team/sys/mounts/sql": {"type": "database", "config": LONG_TTL},
    "team/sys/mounts/tuned": {"type": "ssh", "config": LONG_TTL | {"default_lease_ttl": "1h"}},
    "team/sys/auth/approle": {"type": "approle", "config": LONG_TTL},
    "team/sql/config/db": DATABASE | {"allowed_roles": "app-*"},
    "team/sql/roles/app-1": {"db_name": "db", "creation_statements": "SELECT 1"},
    "team/sql/roles/withdrawn": {"db_name": "db", "creation_statements": "SELECT 1"},
    "team/auth/token/roles/daily": {"token_period": "24h"},
    "team/auth/token/roles/yearly": {"token_period": "9000h"},
    "team/sys/mounts/pki": {"type": "pki", "config": LONG_TTL},
    "team/pki/roles/ignored": {"ext_key_usage": "code_signing,OCSPSigning"},
    "team/pki/roles/only": {"ext_key_usage": "code_signing", "server_flag": False, "client_flag": False},
    "team/pki/roles/exact": {"not_before_duration": 0},
    "team/sys/mounts/v1": {"type": "kv", "options": {"version": "1"}},
    "team/sys/mounts/polled": {"type": "kv", "options": {"version": "1"}, "config": {"default_lease_ttl": "1m"}},
}
"""Written in order. For each change, there is an affected object and a similar one that is not."""

AFFECTED_IN_BOTH_MODES = {
    "doubtful requests": ["final_slash: 2 since this node started"],
    "strict requests": ["sys/config/strict-requests: off"],
}
AFFECTED_WITHOUT_VAULT_MODE = AFFECTED_IN_BOTH_MODES | {
    "Vault's API": ["sys/config/vault-mode: off"],
    "audit format": ["sys/audit/log/"],
    "default TTL": [f"team/sql/: {2000 * 3600} s becomes {SYSTEM_TTL_S} s"],
    "token periods": [f"team/auth/token/roles/yearly: token_period exceeds {SYSTEM_TTL_S} s"],
    "PKI key usages": ["team/pki/roles/ignored: code_signing"],
    "PKI backdating": ["team/pki/roles/exact"],
    "KV version 1": ["team/v1/"],
}
AFFECTED_IN_VAULT_MODE = AFFECTED_IN_BOTH_MODES | {
    "token TTL": [f"max_lease_ttl in node.yaml: {SYSTEM_TTL_S} s"],
    "lease renewal": ["team/sql/roles/withdrawn: not in the allowed_roles of db"],
}


@pytest.fixture
def previous() -> Iterator[Running]:
    def prepare(cluster: LocalCluster) -> None:
        install(cluster.nodes[0], LAST_RELEASE)
        configure(cluster.nodes[0], max_lease_ttl=SYSTEM_TTL_S)

    with running_cluster(1, prepare) as running:
        yield running


def check(running: Running, *flags: str, code: int = 0, **environment: str) -> dict[str, Any]:
    output = Holdfast(running)("operator upgrade-check -format=json", *flags, code=code, **environment)
    return {result["area"]: result for result in json.loads(output)["results"]}


def affected_by_changes(results: dict[str, Any]) -> dict[str, list[str]]:
    assert [gap for result in results.values() for gap in result["not_checked"]] == []
    changes = (*vault_forms.CHECKS, *empty_variables.CHECKS)
    return {change.area: found for change in changes if (found := results[change.area]["affected"])}


def token_with(running: Running, policy: str) -> str:
    with running.client() as client:
        client.logical.write("sys/policies/acl/checker", {"policy": policy})
        return client.logical.write("auth/token/create", {"policies": ["checker"]}).auth["client_token"]


def test_every_change_has_an_example_and_a_row_in_the_manual() -> None:
    page = (ROOT / "docs/operations/upgrade-check.md").read_text()
    assert [change.area for change in CHANGES if f"| {change.area} |" not in page] == []
    in_this_module = {*AFFECTED_IN_VAULT_MODE, *AFFECTED_WITHOUT_VAULT_MODE}.difference(AFFECTED_IN_BOTH_MODES)
    examples = [in_this_module, *(one.AFFECTED for one in EXAMPLES.values())]
    assert sorted(change.area for change in CHANGES) == sorted(area for affected in examples for area in affected)


def test_each_subject_names_its_examples(previous: Running) -> None:
    previous.set_vault_mode(enabled=True)
    with previous.client() as client:
        write_examples(client)
        reader = survey.Survey(client, review, None)
        results = {result.area: result for result in check_upgrade(reader).results}
    for subject, example in EXAMPLES.items():
        for area, expected in example.AFFECTED.items():
            found = [*results[area].outages, *results[area].affected]
            prefix = f"{subject}/"
            assert sorted(one.removeprefix(prefix) for one in found if one.startswith(prefix)) == sorted(expected), area
            assert results[area].not_checked == []


def test_check_fails_if_administrators_could_not_write_policies(previous: Running) -> None:
    def find(objects: dict[str, dict[str, Any]]) -> list[str]:
        with previous.client() as client:
            try:
                for path, data in objects.items():
                    client.logical.write(path, data)
                findings = list(administrators.CHECKS[0].find(survey.Survey(client, review, None)))
            finally:
                for path in objects:
                    client.logical.delete(path)
        assert all(isinstance(one, Outage) for one in findings)
        return [one.text.partition(": ")[0] for one in findings]

    admin, limits = "sys/policies/acl/admin", "sys/policies/acl/limits"
    grant = rule("sys/*", "update")
    denial = rule("+/policies/*", "deny")
    assert find({admin: {"policy": grant + denial}}) == [admin]
    assert find({admin: {"policy": grant + rule("sys/*/acl/*", "deny")}}) == [admin]
    assert find({admin: {"policy": rule("sys/*", "update", 'min_wrapping_ttl = ""')}}) == [admin]
    assert find({admin: {"policy": rule("sys/policies/acl/*", "update") + denial}}) == []
    apart = {admin: {"policy": grant}, limits: {"policy": denial}}
    assert find(apart) == []
    (group,) = find(apart | {"identity/group/name/admins": {"policies": ["admin", "limits"]}})
    assert group.startswith("identity/group/id/")


def test_affected_objects_are_named_until_the_upgrade(previous: Running) -> None:
    (node,) = previous.cluster.nodes
    config = f"-config={node.config_file}"
    log = node.data_dir / "audit.log"
    with previous.client() as client:
        previous.set_vault_mode(enabled=False)
        for path, data in OBJECTS.items():
            client.logical.write(path, data)
        for path in ("auth/token/create/", "auth/token/create/", "sys/leases/revoke-prefix/auth/unused/"):
            client.logical.write(path, {"policies": ["default"]} if "create" in path else {})
        client.logical.write("sys/audit/log", {"type": "file", "options": {"file_path": str(log)}})

        # The check covers all namespaces, whichever is selected, and changes nothing.
        start = log.stat().st_size
        results = check(previous, config, HOLDFAST_NAMESPACE="team")
        assert affected_by_changes(results) == AFFECTED_WITHOUT_VAULT_MODE
        entries = [json.loads(line) for line in log.read_bytes()[start:].splitlines()]
        writes = {
            entry["request"]["path"] for entry in entries if entry["request"]["operation"] not in ("read", "list")
        }
        assert entries
        assert writes <= {"auth/token/lookup-accessor"}

        # In Vault mode, other changes apply.
        previous.set_vault_mode(enabled=True)
        assert affected_by_changes(check(previous, config)) == AFFECTED_IN_VAULT_MODE

        # After the upgrade, only the preconditions remain.
        node.kill()
        install(node, None)
        previous.restart([node])
        eventually(lambda: client.kv.put("upgraded", {"a": "b"}), "the upgraded node serves")
        assert set(check(previous)) == {precondition.area for precondition in PRECONDITIONS}


@pytest.mark.exhaustive
def test_check_fails_until_the_cluster_has_reached_the_floor() -> None:
    with running_cluster(1, lambda cluster: install_old(cluster.nodes[0])) as running:
        (node,) = running.cluster.nodes
        low_level = "the cluster is at feature level 7, and needs level 8"
        assert check(running, code=1)["feature level"]["outages"] == ["node node-1 runs 0.8.0 or earlier", low_level]

        node.kill()
        install(node, LAST_RELEASE)
        running.restart([node])
        running.cluster.wait_serving()
        result = check(running, code=1)["feature level"]
        assert result["outages"] == [low_level]

        (step,) = re.findall("`holdfast (.+?)`", result["advice"])
        Holdfast(running)(step)
        check(running)


def run_change(running: Running, area: str, **options: Any) -> tuple[list[str], set[str]]:
    """Run one check in this process. Return what it names, and the paths that it could not read."""
    (change,) = (change for change in CHANGES if change.area == area)
    with running.client(**options) as client:
        reader = survey.Survey(client, lambda *_: {}, None)
        return sorted(change.find(reader)), {gap.partition(":")[0] for gap in reader.gaps}


def test_a_list_that_ignores_paging_is_scanned_once() -> None:
    client = Mock()
    client.logical.list.return_value.data = {"keys": ["b", "a"]}
    reader = survey.Survey(client, lambda *_: {}, None)
    assert (list(reader.scan("auth/token/accessors")), reader.gaps) == (["b", "a"], [])


@pytest.mark.exhaustive
def test_periodic_tokens_are_named_and_unread_ones_are_reported(
    previous: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(survey, "_PAGE", 2)
    previous.set_vault_mode(enabled=False)
    with previous.client() as client:
        client.logical.write("sys/auth/token/tune", {"max_lease_ttl": "24h"})
        periods = ("720h", "25h", "48h", "24h", "0")
        tokens = [client.logical.write("auth/token/create", {"period": one}).auth["accessor"] for one in periods]
    expected = [f"auth/token/accessors: {accessor}: period exceeds 86400 s" for accessor in tokens[:3]]
    assert run_change(previous, "token periods") == (sorted(expected), set())

    reader = token_with(previous, 'path "*" { capabilities = ["read", "list", "sudo"] }')
    assert run_change(previous, "token periods", token=reader) == ([], {"auth/token/lookup-accessor"})

    monkeypatch.setattr(survey, "SCANNED_MAX", 4)
    assert run_change(previous, "token periods")[1] == {"auth/token/accessors/"}


@pytest.mark.exhaustive
def test_iam_users_are_named_once_their_role_issues_none(previous: Running) -> None:
    previous.set_vault_mode(enabled=True)
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}
    kinds = {"kept": "iam_user", "deleted": "iam_user", "session": "federation_token"}
    with moto_server() as aws, previous.client() as client:
        client.logical.write("sys/namespaces/team", {})
        client.logical.write("team/sys/mounts/aws", {"type": "aws"})
        root = {"access_key": "AKIAAAAAAAAAAAAAAAAA", "secret_key": "b"}
        client.logical.write(
            "team/aws/config/root", root | {"iam_endpoint": aws.endpoint, "sts_endpoint": aws.endpoint}
        )
        for name, kind in kinds.items():
            role = {"credential_type": kind, "policy_document": json.dumps(policy)}
            client.logical.write(f"team/aws/roles/{name}", role)
            client.logical.read(f"team/aws/creds/{name}")
        client.logical.delete("team/aws/roles/deleted")
        assert run_change(previous, "lease renewal") == (
            ["team/aws/creds/deleted/: the role issues no IAM users"],
            set(),
        )


@pytest.mark.exhaustive
def test_denied_reads_are_reported(previous: Running) -> None:
    token = token_with(previous, 'path "sys/namespaces/*" { capabilities = ["list"] }')
    assert "sudo on sys/feature-level" in Holdfast(previous)("operator upgrade-check", code=2, HOLDFAST_TOKEN=token)

    token = token_with(previous, 'path "sys/feature-level" { capabilities = ["read", "sudo"] }')
    results = check(previous, code=2, HOLDFAST_TOKEN=token)
    assert results["members"]["not_checked"]
    assert any(gap.startswith("sys/mounts: ") for gap in results["stored objects"]["not_checked"])


@pytest.mark.exhaustive
def test_configuration_is_checked(previous: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (node,) = previous.cluster.nodes
    config = f"-config={node.config_file}"
    (foreign,) = LocalCluster.create(tmp_path / "other", 1).nodes
    results = check(previous, f"-config={foreign.config_file}", code=2)
    assert "has no member at" in results["configuration"]["not_checked"][0]

    (tmp_path / "crashing.py").write_text("import os\nos._exit(9)\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    configure(node, plugins=["crashing:Engine"])
    assert "code 9" in check(previous, config, code=2)["configuration"]["not_checked"][0]

    configure(node, plugins=["not_installed:Engine"])
    assert "not_installed" in check(previous, config, code=1)["configuration"]["outages"][0]


@pytest.mark.exhaustive
def test_audit_device_that_would_not_open_fails_the_check(previous: Running, tmp_path: Path) -> None:
    (node,) = previous.cluster.nodes
    (tmp_path / "state").mkdir()
    with previous.client() as client:
        client.logical.write("sys/audit/log", {"type": "file", "options": {"file_path": f"{tmp_path}/state/audit"}})
    assert "with -config" in check(previous)["audit destinations"]["not_checked"][0]

    # The device's file would be among the node's own.
    configure(node, data_dir=str(tmp_path))
    output = Holdfast(previous)("operator upgrade-check", f"-config={node.config_file}", code=1)
    assert "fail  audit destinations" in output


@pytest.mark.exhaustive
def test_missing_extra_fails_the_check_and_a_denied_read_leaves_it_incomplete(
    previous: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (node,) = previous.cluster.nodes
    config = f"-config={node.config_file}"
    with previous.client() as client:
        client.logical.write("sys/namespaces/team", {})
        client.logical.write("team/sys/mounts/sql", {"type": "database"})
        client.logical.write("team/sql/config/db", DATABASE)
    policy = 'path "*" { capabilities = ["read", "list", "sudo"] }'
    for denied in ("team/sql/config/db", "sys/policies/acl/default"):
        policy += f' path "{denied}" {{ capabilities = ["deny"] }}'
    gaps = check(previous, config, code=2, HOLDFAST_TOKEN=token_with(previous, policy))["extras"]["not_checked"]
    assert [gap.partition(":")[0] for gap in gaps] == ["team/sql/config/db"]

    for module in ("psycopg", "boto3", "ldap3"):
        (tmp_path / f"{module}.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    configure(node, snapshots={"target": "s3://backups/a", "interval": "1h"})
    assert check(previous, config, code=1)["extras"]["outages"] == [
        f"{node.config_file}: snapshots.target: boto3 of the extra `aws` cannot be imported",
        "team/sql/config/db: psycopg of the extra `databases` cannot be imported",
    ]


@pytest.mark.exhaustive
def test_raise_names_the_nodes_that_need_an_upgrade(previous: Running) -> None:
    assert "node node-1 needs an upgrade" in Holdfast(previous)("operator feature-level raise", code=2)
    Holdfast(previous)("operator feature-level raise -level=8")
