"""The rehearsal uses roles and keys. Its predictions are checked against a real Vault, and against a faulty node."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.processes.command import run_cli
from support.sample_plugins import binary as plugins
from support.vault.rehearsal_estate import rule, token_with
from support.vault.vault_snapshots import RaftVault, raft_vault

from holdfast.client.cli.commands.server import find_holdfastd
from holdfast.client.cli.migrate import rehearsal_output
from holdfast.client.migration.rehearsal import run
from holdfast.client.migration.rehearsal.coverage import Coverage, Status
from holdfast.client.migration.rehearsal.execution.api import Api
from holdfast.client.migration.rehearsal.execution.run import execute
from holdfast.client.migration.rehearsal.node import throwaway_node
from holdfast.client.migration.snapshot import importer
from holdfast.client.migration.snapshot.layout import read_namespaces
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_keys

pytestmark = pytest.mark.slow

CA = {"key_type": "ca", "allow_user_certificates": True}
TEMPLATE = "{{identity.entity.name}}"
ROLES = {
    "pki/roles/any": {"allow_any_name": True, "key_type": "ec"},
    "pki/roles/sub": {"allowed_domains": "example.com", "allow_subdomains": True, "max_ttl": "1h"},
    "pki/roles/glob": {"allowed_domains": "*.example.com", "allow_glob_domains": True, "key_type": "ed25519"},
    "pki/roles/templated": {"allowed_domains": TEMPLATE, "allowed_domains_template": True, "key_type": "any"},
    "pki/roles/email": {"allow_any_name": True, "cn_validations": "email", "generate_lease": True},
    "pki/roles/constrained": {"allow_any_name": True, "issuer_ref": "short"},
    "ssh/roles/user": CA | {"allowed_users": "ann,bob", "allowed_user_key_lengths": {"ec": [384]}},
    "ssh/roles/templated": CA | {"allowed_users": TEMPLATE, "allowed_users_template": True, "ttl": "5m"},
    "ssh/roles/host": {
        "key_type": "ca",
        "allow_host_certificates": True,
        "allowed_domains": "a.example",
        "allow_subdomains": True,
    },
    "ssh/roles/otp": {"key_type": "otp", "default_user": "ann", "cidr_list": "10.0.0.0/8"},
    **{
        f"transit/keys/{kind}": {"type": kind}
        for kind in ("aes256-gcm96", "chacha20-poly1305", "ecdsa-p256", "rsa-2048")
    },
    "transit/keys/convergent": {"derived": True, "convergent_encryption": True},
    "transit/keys/derived": {"type": "ed25519", "derived": True},
    "transit/keys/hmac": {"type": "hmac", "key_size": 32},
    "totp/keys/ann": {"generate": True, "issuer": "a", "account_name": "ann", "algorithm": "SHA256", "digits": 8},
    "auth/approle/role/app": {"token_policies": "app", "secret_id_ttl": "1h"},
    "auth/approle/role/bound": {"bind_secret_id": False, "token_bound_cidrs": "10.0.0.0/8", "token_type": "batch"},
    "auth/approle/role/periodic": {
        "period": "2h",
        "token_no_default_policy": True,
        "secret_id_bound_cidrs": "10.0.0.0/8",
    },
    "auth/userpass/users/ann": {"password": "ann", "token_max_ttl": "3h", "token_bound_cidrs": "10.0.0.0/8"},
    "auth/token/roles/ci": {"allowed_policies_glob": "ci-*", "token_explicit_max_ttl": "4h"},
    "identity/oidc/role/workload": {"key": "workload", "ttl": "12h"},
}


def fill(vault: RaftVault) -> None:
    for kind in ("pki", "ssh", "transit", "totp", "kv"):
        vault.write(f"sys/mounts/{kind}", type=kind)
    for kind in ("approle", "userpass"):
        vault.write(f"sys/auth/{kind}", type=kind)
    vault.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="8000h")
    csr = vault.write("pki/intermediate/generate/internal", common_name="Short", key_type="ec")["data"]["csr"]
    signed = vault.write("pki/root/sign-intermediate", csr=csr, ttl="48h", permitted_dns_domains="corp.example")["data"]
    imported = vault.write("pki/intermediate/set-signed", certificate=signed["certificate"])["data"]
    vault.write(f"pki/issuer/{imported['imported_issuers'][0]}", issuer_name="short")
    vault.write("ssh/config/ca", key_type="ed25519")
    vault.write("identity/oidc/key/workload", allowed_client_ids="*", algorithm="ES256")
    vault.write("sys/policies/acl/mfa", policy='path "kv/*" { capabilities = ["read"]\n mfa_methods = ["totp"] }')
    vault.write("kv/app", password="secret")
    for path, settings in ROLES.items():
        vault.write(path, **settings)


def send_requests(vault: RaftVault, log: Path) -> None:
    names = ("web", "writer", "batch", "measured")
    tokens = {name: token_with(vault, name, rule("*", "read", "update")) for name in names}
    vault.write("sys/audit/file", type="file", options={"file_path": str(log)})
    vault.call("POST", "pki/issue/any", {"common_name": "a.example"}, token=tokens["web"])
    vault.read("kv/app", token=tokens["web"])
    job = vault.write("auth/token/create", policies=["web"], type="batch")["auth"]
    vault.read("kv/app", token=job["client_token"])
    vault.call("POST", "kv/app", {"password": "new"}, token=tokens["writer"])
    path = "transit/encrypt/aes256-gcm96"
    vault.call("POST", path, {"batch_input": [{"plaintext": "YQ=="}] * 600}, token=tokens["batch"])
    for key, context in {"convergent": {"context": "YQ=="}, "rsa-2048": {}}.items():
        ciphertext = vault.write(f"transit/datakey/wrapped/{key}", bits=128, **context)["data"]["ciphertext"]
        vault.write(f"transit/rewrap/{key}", ciphertext=ciphertext, key_version=1, **context)
        vault.write(f"transit/decrypt/{key}", batch_input=[{"ciphertext": ciphertext, "reference": "a", **context}])
    for action, result in {"sign": "signature", "hmac": "hmac"}.items():
        proof = vault.write(f"transit/{action}/derived", input="YQ==", context="YQ==")["data"][result]
        vault.write("transit/verify/derived", input="YQ==", context="YQ==", **{result: proof})
    vault.write("ssh/issue/host", cert_type="host", valid_principals="b.a.example", key_type="ed25519")
    vault.write("sys/config/auditing/request-headers/content-length", hmac=False)
    vault.call("POST", path, {"batch_input": [{"plaintext": "YWJj" * 100_000}] * 6}, token=tokens["measured"])
    vault.read("sys/raw/core/audit")


@pytest.fixture(scope="module")
def rehearsal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    directory = tmp_path_factory.mktemp("execution")
    with raft_vault(settings='max_lease_ttl = "8760h"') as vault:
        fill(vault)
        send_requests(vault, directory / "audit.log")
        seal = ShamirSeal(parse_keys("\n".join(vault.keys[:2]), "the keys"), 2)
        with (
            vault.save_snapshot(directory / "vault.snap").open("rb") as file,
            importer.open_snapshot(file, lambda _: seal) as barrier,
            throwaway_node(find_holdfastd(), vault.config_file) as node,
        ):
            report = run.rehearse(barrier, node, [directory / "audit.log"], frozenset(), lambda _: None)
            print(rehearsal_output.as_text(report))
            yield SimpleNamespace(
                vault=vault,
                node=node,
                report=rehearsal_output.as_json(report),
                system=node.system._replace(api_addr=vault.url),
                namespaces=read_namespaces(Records.open(barrier)),
            )


def test_every_role_and_key_is_executed(rehearsal: SimpleNamespace) -> None:
    roles = rehearsal.report["roles"]
    assert [role for role in roles if role["status"] != "executed"] == []
    assert {role["path"] for role in roles} > set(ROLES)
    assert not [text for text in ("-----BEGIN", "vault:v1", "eyJ") if text in json.dumps(rehearsal.report)]


def test_vault_itself_gives_the_predicted_results(rehearsal: SimpleNamespace) -> None:
    coverage = Coverage()
    with closing(Api(rehearsal.vault.url, rehearsal.vault.token, None)) as api:
        assert list(execute(api, rehearsal.system, rehearsal.namespaces, coverage)) == []
    assert {coverage.roles[path].status for path in ROLES} == {Status.EXECUTED}


def test_each_application_has_the_status_of_its_weakest_request(rehearsal: SimpleNamespace) -> None:
    statuses = {row["name"]: row["status"] for row in rehearsal.report["applications"]}
    expected = {
        "token-web": "executed",
        "token-writer": "authorized",
        "tokens with the policies default, web": "not_covered",
        "token-batch": "not_covered",
        "auth/approle/role/app": "not_covered",
    }
    assert {name: statuses[name] for name in expected} == expected


def test_logged_requests_are_repeated_with_their_parameters(rehearsal: SimpleNamespace) -> None:
    (root,) = (row for row in rehearsal.report["applications"] if row["name"] == "root")
    assert [group["status"] for group in root["requests"] if group["mount"] in ("ssh/", "transit/")] == ["executed"] * 7


def test_large_request_and_stricter_rule_are_differences_but_raw_access_is_not(rehearsal: SimpleNamespace) -> None:
    found = {item["subject"]: item["problem"] for item in rehearsal.report["findings"] if item["level"] == "difference"}
    assert found.keys() == {"token-measured", "policy mfa", "tokens with the policies default, web"}
    assert "is larger than 2,097,152 bytes" in found["token-measured"]


def test_other_lifetimes_issuers_chains_and_keys_are_differences(rehearsal: SimpleNamespace) -> None:
    api = rehearsal.node.api
    api.send("PATCH", "pki/roles/any", {"ttl": "800h"})
    api.send("PATCH", "pki/roles/glob", {"allowed_domains": ["other.example"]})
    api.send("PATCH", "pki/issuer/short", {"manual_chain": ["self"]})
    api.send("POST", "pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "issuer_name": "other"})
    api.send("PATCH", "pki/roles/sub", {"issuer_ref": "other"})
    api.send("DELETE", "ssh/config/ca")
    api.send("POST", "ssh/config/ca", {"key_type": "ed25519"})
    api.send("POST", "transit/keys/hmac/rotate")
    api.send("DELETE", "totp/keys/ann")
    api.send("POST", "totp/keys/ann", ROLES["totp/keys/ann"])
    api.send("POST", "auth/approle/role/app", {"token_policies": "admin"})
    api.send("POST", "auth/userpass/users/ann", {"token_ttl": "1h"})
    api.send("POST", "identity/oidc/config", {"issuer": "https://other.example"})
    found = {item.name: item.reason for item in execute(api, rehearsal.system, rehearsal.namespaces, Coverage())}
    expected = {
        "pki/roles/any": "lasts 800.0 hours, but 768.0 hours",
        "pki/roles/glob": "rejects",
        "pki/roles/constrained": "another CA chain",
        "pki/roles/sub": "another issuer",
        **{f"ssh/roles/{name}": "another CA" for name in ("user", "templated", "host")},
        "transit/keys/hmac": "HMACs differ",
        "totp/keys/ann": "codes differ",
        "auth/approle/role/app": "admin, app",
        "auth/userpass/users/ann": "lasts 3,600 seconds",
        "identity/oidc/role/workload": "another issuer",
    }
    assert found.keys() == expected.keys()
    assert [found[path] for path, text in expected.items() if text not in found[path]] == []


@pytest.mark.exhaustive
@pytest.mark.requires("vault", "vault-test-plugin")
def test_plugin_files_are_checked_and_registered_but_not_run(tmp_path: Path) -> None:
    directory = tmp_path / "plugins"
    checksum = plugins.install(directory, plugins.SECRETS)
    (directory / "consul").write_text(f"#!/bin/sh\n: > {tmp_path}/started\n")
    (directory / "consul").chmod(0o755)
    with raft_vault(settings=f'plugin_directory = "{directory}"') as vault:
        vault.write("sys/plugins/catalog/secret/lost", command=plugins.SECRETS, sha256=checksum)
        vault.write("sys/audit/file", type="file", options={"file_path": str(tmp_path / "audit.log")})
        vault.write("sys/mounts/consul", type="consul")
        vault.write("consul/roles/app", consul_policies="app")
        vault.read("consul/roles/app")
        snapshot = vault.save_snapshot(tmp_path / "vault.snap")
    (directory / plugins.SECRETS).unlink()
    line = f"-format=json migrate rehearse -plugin-directory={directory} -plugin=secret/consul=consul {snapshot}"
    report = run_cli({}, tmp_path, line, str(tmp_path / "audit.log"), stdin="\n".join(vault.keys[:2])).json
    differences = [item for item in report["findings"] if item["level"] == "difference"]
    assert [item["subject"] for item in differences] == ["plug-in file secret/lost"], differences
    assert not (tmp_path / "started").exists()
