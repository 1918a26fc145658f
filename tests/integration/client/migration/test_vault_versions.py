"""Imports from real Vaults of each tested version, with data that the same or an earlier version wrote."""

import contextlib
import itertools
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from support.differential.aged_objects import written_objects
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import running_cluster
from support.servers import slapd
from support.vault.openapi import CAPTURE, operations
from support.vault.rehearsal_estate import rule, token_with
from support.vault.vault_snapshots import Api
from support.vault.vault_versions import OLDEST, VERSIONS, vault_of

from holdfast.common.migration.version_table import FIELDS
from holdfast.common.migration.versions import Version

pytestmark = pytest.mark.slow

KEY = ec.generate_private_key(ec.SECP256R1())
SSH_KEY = KEY.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
PEM = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
PRIVATE_KEY = KEY.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()).decode()
ITEM = {"plaintext": "YQ=="}
NONCE = {"nonce": "A" * 16}
REQUESTS: dict[str, tuple[str, dict[str, Any], str]] = {
    "host": ("ssh/sign/both", {"public_key": SSH_KEY, "cert_type": "host"}, "executed"),
    "user": ("ssh/sign/both", {"public_key": SSH_KEY, "ttl": "1m"}, "executed"),
    "extended": ("ssh/sign/both", {"public_key": SSH_KEY, "extensions": {"permit-pty": ""}}, "different"),
    "forced": ("ssh/sign/both", {"public_key": SSH_KEY, "critical_options": {"force-command": "ls"}}, "executed"),
    "address": ("pki/issue/web", {"common_name": "a.example", "ip_sans": "10.0.0.1"}, "authorized"),
    "web": ("pki/issue/web", {"common_name": "a.example", "ttl": "1m"}, "executed"),
    "plain": ("transit/encrypt/orders", ITEM | {"nonce": ""}, "executed"),
    "nonce": ("transit/encrypt/orders", ITEM | NONCE, "different"),
    "batch": ("transit/encrypt/orders", {"batch_input": [ITEM, ITEM]}, "executed"),
    "nonces": ("transit/encrypt/orders", {"batch_input": [ITEM] * 300 + [ITEM | NONCE]}, "different"),
    "invalid": ("transit/encrypt/orders", {"batch_input": [ITEM, {"plaintext": "?"}]}, "different"),
}
"""The request of each application, which Vault 1.1 serves, and its expected coverage."""

WITHHELD_IN_OLDEST = ("auth/gcp", "auth/github")
"""Their records lack an ID that later versions add on first use."""


def fill(vault: Api) -> None:
    for kind in ("pki", "ssh", "transit"):
        vault.write(f"sys/mounts/{kind}", type=kind)
    vault.write("transit/keys/orders")
    vault.write("pki/root/generate/internal", common_name="Root", key_type="ec", key_bits=256, ttl="700h")
    vault.write("pki/roles/web", allow_any_name=True, key_type="ec", key_bits=256, ttl="1h")
    vault.write("ssh/config/ca", public_key=SSH_KEY, private_key=PRIVATE_KEY)
    kinds = {"allow_user_certificates": True, "allow_host_certificates": True}
    vault.write("ssh/roles/both", key_type="ca", allowed_users="ann", default_user="ann", **kinds)
    vault.write("sys/auth/jwt", type="jwt")
    vault.write("auth/jwt/config", jwt_validation_pubkeys=[PEM])
    for name, audiences in {"used": "", "idle": "", "bound": "ci"}.items():
        settings = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "job", "bound_audiences": audiences}
        vault.write(f"auth/jwt/role/{name}", **settings)


@pytest.fixture(scope="module")
def oldest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    """The rehearsal and the cutover of the oldest Vault."""
    log = tmp_path_factory.mktemp("oldest") / "audit.log"
    with (
        vault_of(OLDEST) as vault,
        running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running,
        contextlib.closing(Api.of_cluster(running)) as cluster,
    ):
        fill(vault)
        tokens = {name: token_with(vault, name, rule(path, "update")) for name, (path, _, _) in REQUESTS.items()}
        vault.write("sys/audit/file", type="file", options={"file_path": str(log)})
        for name, (path, body, _) in REQUESTS.items():
            vault.call("POST", path, body, token=tokens[name])
        claims = {"sub": "job", "nbf": 1, "exp": int(time.time()) + 3600}
        vault.call(
            "POST", "auth/jwt/login", {"role": "used", "jwt": jwt.encode(claims, jwt.Key.load(KEY, "ES256"))}, token=""
        )
        snapshot = vault.save_snapshot(log.with_name("vault.snap"))
        holdfast = Holdfast(running, **vault.environment)
        keys = "\n".join(vault.keys[:2])
        rehearsal = holdfast.run(f"-format=json migrate rehearse {snapshot} {log}", stdin=keys)
        cutover = holdfast.run(f"migrate vault-snapshot -verify {snapshot}", stdin=keys)
        yield SimpleNamespace(holdfast=holdfast, cluster=cluster, rehearsal=rehearsal, cutover=cutover)


def test_cutover_from_the_oldest_version_finds_no_difference(oldest: SimpleNamespace) -> None:
    assert oldest.cutover.code == 0, oldest.cutover.out
    assert "the source is Vault before 1.9, which may be untested" in oldest.cutover.err


@pytest.mark.parametrize("name", REQUESTS)
def test_rehearsal_predicts_a_request_from_its_parameter_names(oldest: SimpleNamespace, name: str) -> None:
    path, body, expected = REQUESTS[name]
    (row,) = (row for row in oldest.rehearsal.json["applications"] if row["name"] == f"token-{name}")
    assert [group["status"] for group in row["requests"]] == [expected], row
    response = oldest.cluster.request("POST", path, body)
    assert response.ok == (expected != "different"), response.text


def test_rehearsal_reports_what_follows_from_the_version(oldest: SimpleNamespace) -> None:
    findings = oldest.rehearsal.json["findings"]
    assert {item["subject"]: item["level"] for item in findings if item["check"] == "version"} == {
        "import": "unverified",
        "rollback": "difference",
        "auth/jwt/role/used": "difference",
        "auth/jwt/role/idle": "unverified",
    }
    assert [item["level"] for item in findings if item["subject"] == "transit/keys/orders"] == ["difference"] * 3


def test_deactivation_says_that_there_is_no_rollback_before_it_asks(
    oldest: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.client.cli.app._can_prompt", lambda: True)
    ended = oldest.holdfast.run("migrate deactivate", stdin="no\n")
    assert ended.err.index("there is no rollback to Vault 1.1") < ended.err.index("Deactivate the cluster?")
    assert "deactivation_time" not in oldest.cluster.read("sys/import")


@pytest.mark.exhaustive
def test_difference_in_listing_names_the_rule_and_not_a_token(tmp_path: Path) -> None:
    with vault_of(OLDEST) as vault, running_cluster(1) as running:
        token_with(vault, "fewer", rule("kv/*", "read") + rule("kv/team/*", "list"))
        token_with(vault, "more", rule("kv/*", "list") + rule("kv/team/*", "read"))
        line = f"-format=json migrate vault-snapshot -verify {vault.save_snapshot(tmp_path / 'vault.snap')}"
        report = Holdfast(running, **vault.environment).run(line, stdin="\n".join(vault.keys[:2])).json
    assert {item["name"]: item["problem"] for item in report["verification"]["differences"]} == {
        "fewer": 'some tokens can list the folder of the rule "kv/team/*" only in Vault',
        "more": 'some tokens can list the folder of the rule "kv/team/*" only in Holdfast',
    }


@pytest.mark.exhaustive
@pytest.mark.parametrize(("server", "is_member"), [(OLDEST, True), ("1.21", False)])
def test_ldap_group_is_named_as_in_the_serving_version(server: str, is_member: bool, tmp_path: Path) -> None:
    def log_in(api: Api) -> Any:
        return api.write("auth/ldap/login/ada", password=slapd.PASSWORDS["ada"])["auth"]["policies"]

    with (
        slapd.slapd(tmp_path) as directory,
        vault_of(OLDEST) as vault,
        running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running,
        contextlib.closing(Api.of_cluster(running)) as cluster,
    ):
        vault.write("sys/auth/ldap", type="ldap")
        account = {"url": directory.plain, "binddn": slapd.SEARCHER, "bindpass": slapd.PASSWORDS["searcher"]}
        bases = {"userdn": f"ou=people,{slapd.BASE}", "groupdn": f"ou=groups,{slapd.BASE}"}
        vault.write("auth/ldap/config", **account, **bases, userattr="uid", groupattr="memberOf")  # names from DNs
        vault.write("auth/ldap/groups/ops", policies="ops")
        vault.upgrade(server)
        snapshot = vault.save_snapshot(tmp_path / "vault.snap")
        holdfast = Holdfast(running, **vault.environment)
        holdfast(f"migrate vault-snapshot -verify {snapshot}", stdin="\n".join(vault.keys[:2]))
        assert ("ops" in log_in(vault)) == is_member
        assert log_in(cluster) == log_in(vault)


def check_table(vault: Api, version: Version) -> None:
    """Compare the releases in the table with the parameters that a Vault declares."""
    served = operations(vault.call("GET", "sys/internal/specs/openapi"))
    declared = {CAPTURE.sub("*", one.path): one.parameters for one in served if one.verb == "post"}
    wrong = {
        name
        for route in FIELDS.keys() & declared.keys()
        for name, field in FIELDS[route].items()
        if (name in declared[route]) == version.predates(field.since, field.backports)
    }
    assert wrong <= {"verify_connection"}  # Vault 1.1 declares it, but does not store it


@pytest.mark.exhaustive
@pytest.mark.parametrize(("writer", "server"), list(itertools.combinations_with_replacement(VERSIONS, 2)))
def test_every_kind_of_object_is_imported_as_the_serving_version_reads_it(
    writer: str, server: str, tmp_path: Path
) -> None:
    with vault_of(writer) as vault, written_objects(vault) as paths:
        vault.upgrade(server)
        version = Version.from_health(vault.call("GET", "sys/health"))
        check_table(vault, version)
        snapshot = vault.save_snapshot(tmp_path / "vault.snap")
        with running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running:
            line = f"-format=json migrate vault-snapshot -verify {snapshot}"
            report = Holdfast(running, **vault.environment).run(line, stdin="\n".join(vault.keys[:2])).json
    assert len(paths) > 100
    assert version.import_warning == ""
    assert report["source_version"] == ("Vault before 1.9" if server == OLDEST else str(version))
    expected = {OLDEST: WITHHELD_IN_OLDEST, "2.0": ("auth/ldap-full/schema",)}.get(writer, ())
    lost = [item for item in report["findings"] if item["severity"] != "note" and not item["name"].startswith(expected)]
    if problems := lost + report["verification"]["differences"]:
        pytest.fail("\n".join(map(str, problems)), pytrace=False)
