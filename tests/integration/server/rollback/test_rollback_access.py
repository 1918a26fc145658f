"""A rollback closes every path that Holdfast restricted, or stops until the operator accepts each open one."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.node.kv import list_rule
from support.processes.command import CommandResult, Holdfast
from support.processes.running import configured, running_cluster
from support.sample_plugins import binary as plugins
from support.servers.postgres import CREATION, postgres
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.server.rollback.copiers import kinds
from holdfast.server.rollback.report import Report, Severity

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault", "initdb")]

EVERYTHING = 'path "*" { capabilities = ["read", "list", "update", "sudo"] }'
NETWORK_RULES = ("auth/okta", "auth/moved", "auth/partial", "consul", "ssh", "identity/entity/name/a", "sys/health")
CASES = {
    "auth-method:auth/partial/",
    "mount-that-is-not-carried:auth/okta/",
    "paths-without-a-token:ssh/",
    "paths-without-a-token:sys/",
    "policy-that-was-not-imported:as-json",
    "policy-that-was-not-imported:unreadable",
    "other-routes-of-policy:lister",
}
"""The cases that need acceptance while the rollback knows every imported type."""


def fill_vault(vault: RaftVault, connection: dict[str, Any]) -> None:
    for path, method in {"okta": "okta", "old": "userpass", "partial": "userpass", "unknown": "approle"}.items():
        vault.write(f"sys/auth/{path}", type=method)
    for engine in ("consul", "ssh", "totp", "database"):
        vault.write(f"sys/mounts/{engine}", type=engine)
    vault.write("identity/oidc/key/old")
    vault.write("sys/mounts/keyed", type="kv", options={"version": "2"}, config={"identity_token_key": "old"})
    vault.write("totp/keys/a", generate=True, issuer="x", account_name="a")
    vault.write("database/config/shop", **connection)
    vault.write("database/roles/app", db_name="shop", creation_statements=CREATION)
    vault.write("sys/policies/acl/everything", policy=EVERYTHING)
    damaged = f"sys/raw/auth/{vault.read('sys/auth')['partial/']['uuid']}/user/damaged"
    vault.write(damaged, value="{")
    vault.write("sys/policies/acl/unreadable", policy=EVERYTHING)
    record = json.loads(vault.read("sys/raw/sys/policy/unreadable")["value"])
    vault.write("sys/raw/sys/policy/unreadable", value=json.dumps(record | {"FutureRestriction": True}))


def change_holdfast(cluster: Api, holdfast: Holdfast) -> None:
    cluster.write("sys/remount", **{"from": "auth/old", "to": "auth/moved"})
    cluster.write("identity/oidc/key/new")
    cluster.write("sys/mounts/keyed/tune", identity_token_key="default")
    cluster.write("sys/mounts/ssh/tune", identity_token_key="new")
    cluster.call("DELETE", "identity/oidc/key/old")
    cluster.write("sys/policies/acl/unreadable", policy='path "a" { capabilities = ["read"] }')
    cluster.write("sys/policies/acl/lister", policy='path "keyed/metadata/a" { capabilities = ["list"] }')
    filtered = list_rule("identity/oidc/key*", capabilities='"read", "list"') + list_rule("sys/policies/acl/")
    cluster.write("sys/policies/acl/filtered", policy=filtered)
    cluster.write("sys/policies/acl/filtered-folder", policy=list_rule("identity/oidc/key/*"))
    cluster.write("sys/policies/acl/no-names", policy='path "sys/policies/acl/" { capabilities = ["deny"] }')
    for number, path in enumerate(NETWORK_RULES):
        holdfast(f"network-rule write rule-{number} -path={path} -cidr=127.0.0.0/8 -enforce")


@contextlib.contextmanager
def without_some_types() -> Iterator[None]:
    """Make TOTP, AppRole and PostgreSQL unknown to the rollback, as the types of plug-ins are."""
    with (
        mock.patch.object(kinds, "ENGINES", {name: item for name, item in kinds.ENGINES.items() if name != "totp"}),
        mock.patch.object(kinds, "AUTH_METHODS", {"userpass": kinds.AUTH_METHODS["userpass"]}),
        mock.patch.object(kinds, "database_drivers", mock.Mock(DRIVERS={})),
    ):
        yield


@dataclass(frozen=True)
class Returned:
    """The original Vault after a rollback, and the attempts before it."""

    vault: RaftVault
    stopped: CommandResult
    was_changed: bool
    unaccepted: Report
    was_spared: bool
    preview: Report
    report: Report

    def severities(self, name: str) -> set[str]:
        return {item.severity for item in self.report.findings if item.name == name}

    def status(self, method: str, path: str, *policies: str) -> int:
        token = self.vault.write("auth/token/create", policies=["everything", *policies])["auth"]["client_token"]
        return self.vault.request(method, path, token=token).status_code


@pytest.fixture(scope="module")
def returned(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Returned]:
    folder = tmp_path_factory.mktemp("rollback")
    with raft_vault() as vault, postgres() as database:
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            fill_vault(vault, database.config)
            cut_over(vault, running, folder / "vault.snap", code=4)
            change_holdfast(cluster, Holdfast(running))
            saved = SavedCluster.of(running, folder / "final.hfsnap")
        vault.start(vault_command())
        vault.write("sys/policies/acl/as-json", policy=json.dumps({"path": {"ssh/*": {"capabilities": ["read"]}}}))
        flags = [f"-accept={case}" for case in sorted(CASES)[1:]]
        stopped = saved.command(vault, "-format=json", "-accept-findings", *flags)
        was_changed = "holdfast-rollback" in vault.list("sys/policies/acl") or "old/" not in vault.read("sys/auth")
        with without_some_types():
            preview = saved.run(vault, dry_run=True)
            unaccepted = saved.run(vault)  # as if the cases had arisen after the preview
            was_spared = "partial/" in vault.read("sys/auth")
            report = saved.run(vault, accepted=preview.unaccepted)
        yield Returned(vault, stopped, was_changed, unaccepted, was_spared, preview, report)


def test_one_unaccepted_case_stops_the_rollback_before_any_change(returned: Returned) -> None:
    result = json.loads(returned.stopped.out)
    assert {item["case"] for item in result["findings"]} - {""} == CASES
    assert (returned.stopped.code, result["unaccepted"], returned.was_changed) == (1, [min(CASES)], False)


def test_a_case_that_arises_after_the_preview_leaves_the_rollback_incomplete(returned: Returned) -> None:
    assert (returned.unaccepted.exit_code, returned.was_spared) == (2, True)
    assert set(returned.unaccepted.unaccepted) >= set(returned.preview.unaccepted) > CASES


def test_accepted_cases_complete_the_rollback(returned: Returned) -> None:
    assert (returned.report.exit_code, returned.report.unaccepted) == (4, [])
    assert "# complete" in returned.vault.read("sys/policies/acl/holdfast-rollback")["policy"]


def test_a_restricted_auth_method_is_disabled_although_holdfast_moved_it(returned: Returned) -> None:
    assert set(returned.vault.read("sys/auth")) == {"token/", "okta/", "unknown/"}


def test_a_mount_and_a_policy_that_the_import_left_out_are_unchanged(returned: Returned) -> None:
    assert "consul/" in returned.vault.read("sys/mounts")
    assert returned.status("LIST", "consul/roles") == 403
    assert returned.vault.read("sys/policies/acl/unreadable")["policy"] == EVERYTHING


@pytest.mark.parametrize("path", ["sys/raw/core", "identity/mfa/method/duo"])
def test_routes_that_only_vault_has_are_denied(returned: Returned, path: str) -> None:
    assert returned.status("LIST", path) == 403
    assert returned.status("LIST", "identity/oidc/key") == 200


def test_a_filtered_list_is_reported_and_denied_while_reads_remain(returned: Returned) -> None:
    assert returned.severities("filtered") == {"withheld"}
    assert returned.status("LIST", "identity/oidc/key", "filtered") == 403
    assert returned.status("LIST", "sys/policies/acl", "filtered") == 403
    assert {returned.status("GET", path, "filtered") for path in ("sys/policy", "sys/policies/acl")} == {403}
    assert returned.status("GET", "identity/oidc/key/new", "filtered") == 200
    assert returned.status("LIST", "identity/oidc/key", "filtered-folder") == 403


def test_a_denied_list_is_denied_at_its_other_routes(returned: Returned) -> None:
    assert {returned.status(method, "sys/policy", "no-names") for method in ("GET", "LIST")} == {403}
    assert returned.status("GET", "sys/policy") == 200


def test_unknown_mount_types_are_reported_and_stale_copies_denied(returned: Returned) -> None:
    assert returned.severities("totp/") == {"not_carried", "withheld"}
    assert (returned.status("GET", "totp/code/a"), returned.vault.request("GET", "totp/code/a").ok) == (403, True)
    assert returned.severities("auth/unknown/") == {"not_carried", "open"}


def test_unknown_connection_types_are_reported_and_stale_roles_denied(returned: Returned) -> None:
    assert returned.severities("database/config/shop") == {"not_carried"}
    assert returned.severities("database/roles/app") == {"not_carried", "withheld"}
    assert returned.status("GET", "database/creds/app") == 403


def test_identity_token_keys_are_set_and_reset(returned: Returned) -> None:
    mounts = returned.vault.read("sys/mounts")
    assert [mounts[path]["config"].get("identity_token_key") for path in ("ssh/", "keyed/")] == ["new", "default"]
    assert "old" not in returned.vault.list("identity/oidc/key")


@pytest.mark.requires("vault-test-plugin")
def test_binary_plugin_mounts_are_reported_as_not_copied(tmp_path: Path) -> None:
    settings = configured(plugin_directory=str(tmp_path / "plugins"), plugin_allow_node_user=True)
    mounts = {"custom/": ("secret", "mounts", plugins.SECRETS), "auth/custom/": ("auth", "auth", plugins.AUTH)}
    digests = {name: plugins.install(tmp_path / "plugins", name) for _, _, name in mounts.values()}
    with running_cluster(1, settings) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
        for kind, table, name in mounts.values():
            cluster.write(f"sys/plugins/catalog/{kind}/{name}", command=name, sha256=digests[name])
            cluster.write(f"sys/{table}/custom", type=name)
        cluster.write("custom/data/a", v="1")
        assert cluster.call("GET", "custom/creds/a")["lease_id"]
        Holdfast(running)("network-rule write lab -path=custom/data/lab -cidr=127.0.0.0/8 -enforce")
        saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
    with raft_vault() as vault:
        report = saved.run(vault, is_empty=True)
    named = {item.name: item.reason for item in report.select(Severity.NOT_CARRIED) if item.kind == "mount"}
    assert {path: name in named[path] for path, (_, _, name) in mounts.items()} == dict.fromkeys(mounts, True)
    assert not report.is_incomplete
