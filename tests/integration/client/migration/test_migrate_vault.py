"""`holdfast migrate vault` from a real Vault into a real cluster: all readable data is copied unchanged."""

import contextlib
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.manual.logins import TEAM, as_root, log_in_reader, log_in_with
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, reset_cluster
from support.servers.vault_server import VaultServer, vault_server

from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.run import migrate
from holdfast.client.migration.selection import Selection
from holdfast.client.migration.target import Target
from holdfast.client.migration.vault import VaultSource
from holdfast.client.migration.vault_objects import to_document
from holdfast.common.default_policy import DEFAULT_TEXT
from holdfast.common.migration.versions import OPENBAO, Version
from holdfast.proto.errors import FailedPrecondition, NotFound

PAGE = Path(__file__).parents[4] / "docs/reference/migration-api.md"
POLICY = 'path "secret/data/web/*" {\n  capabilities = ["read"]\n}\n'


@pytest.fixture(scope="module")
def vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


@pytest.fixture
def empty_vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


@pytest.fixture(autouse=True)
def reset_target(running: Running) -> Iterator[None]:
    """Remove everything that a test migrated, because a migration of a whole store reports what only the target has."""
    yield
    with running.client() as client:
        client.logical.write("sys/policies/acl/default", {"policy": DEFAULT_TEXT})
        mfa, oidc = ("identity/mfa/login-enforcement", "identity/mfa/method/totp"), ("identity/oidc/role",)
        for path in (*mfa, *oidc, "auth/token/roles", "sys/policies/password"):
            with contextlib.suppress(NotFound):
                for name in client.logical.list(path).data["keys"]:
                    client.logical.delete(f"{path}/{name}")
        client.logical.delete("identity/oidc/key/signing")
    reset_cluster(running)


@pytest.fixture
def moving(running: Running, vault: VaultServer, tmp_path: Path) -> Holdfast:
    """The command with the source's variables set beside the cluster's."""
    return Holdfast(running, home=tmp_path, **vault.environment)


def counts(moving: Holdfast, flags: str = "", *, code: int = 0, **environment: str) -> dict[str, int]:
    """Return a migration's counts, by kind and outcome."""
    ended = moving.run(f"-format=json migrate vault {flags}", **environment)
    assert ended.code == code, ended
    found: dict[str, int] = ended.json["counts"]
    return found


def creation_time(metadata: dict[str, Any]) -> datetime:
    """Return `created_time` to the microsecond. The texts can differ, because Vault omits trailing zeros."""
    return datetime.fromisoformat(metadata["created_time"])


def test_all_secrets_are_copied_with_version_history(moving: Holdfast, vault: VaultServer, tmp_path: Path) -> None:
    kv, sys_ = vault.client.secrets.kv.v2, vault.client.sys
    for number in range(1, 7):
        kv.create_or_update_secret("web/db", {"n": number, "price": 3.10, "ä": ["x", None]})
    kv.update_metadata("web/db", max_versions=4, delete_version_after="0s", custom_metadata={"owner": "wéb"})
    kv.create_or_update_secret("web/db", {"n": 7})
    kv.delete_secret_versions("web/db", [5])
    kv.destroy_secret_versions("web/db", [6])
    kv.update_metadata("empty", cas_required=True)
    for number in range(9):
        kv.create_or_update_secret("lowered", {"n": number})
    kv.update_metadata("lowered", max_versions=3)  # applies from the next write
    sys_.enable_secrets_engine("kv", "team/old ones", description="since 2016", options={"version": "1"})
    vault.client.write("team/old ones/a%b/c", user="amy")
    sys_.enable_secrets_engine("totp")
    sys_.enable_secrets_engine("transit")
    vault.client.write("transit/keys/open", exportable=True, allow_plaintext_backup=True)
    vault.client.write("transit/keys/open/rotate")
    vault.client.write("transit/keys/closed")
    ciphertext = vault.client.write("transit/encrypt/open", plaintext="aGVsbG8=")["data"]["ciphertext"]
    vault.client.write("cubbyhole/mine", x="y")
    sys_.create_or_update_acl_policy("web", POLICY)
    sys_.enable_auth_method("userpass")
    vault.client.write("sys/auth/userpass/tune", max_lease_ttl="8h", user_lockout_config={"lockout_threshold": "2"})
    vault.client.write("auth/userpass/users/amy", password="long enough", token_policies="web", token_ttl="1h")
    sys_.enable_auth_method("approle", path="machines")
    vault.client.write("auth/machines/role/web", token_policies="web", secret_id_ttl="10m")

    assert "Nothing was changed" in moving("migrate vault -dry-run")
    assert "web/" not in moving("kv list secret", code=2), "a dry run writes nothing"
    report = moving("migrate vault")
    assert "Everything that was copied is verified" in report
    assert "the target matches the source" not in report
    assert "holdfast operator vault-mode enable" in report
    assert "strict_rules" not in report
    assert "totp/: the engine totp is not copied" in report
    assert "vault write transit/keys/closed/config exportable=true" in report
    assert "write auth/userpass/users/NAME password=-" in report
    assert "write -f auth/machines/role/NAME/secret-id" in report
    assert (
        "secret/web/db: copied: versions without data, because they are deleted or disabled in the source: 1" in report
    )

    theirs = kv.read_secret_metadata("web/db")["data"]
    ours = moving.json("read secret/metadata/web/db")["data"]
    assert list(ours["versions"]) == list(theirs["versions"]) == ["4", "5", "6", "7"]
    for number, version in theirs["versions"].items():
        assert creation_time(ours["versions"][number]) == creation_time(version)
        assert ours["versions"][number]["destroyed"] == (number in "56"), "its data cannot be read"
        assert bool(ours["versions"][number]["deletion_time"]) == (number == "5")
    assert (ours["max_versions"], ours["custom_metadata"]) == (4, {"owner": "wéb"})
    assert creation_time(ours) == creation_time(theirs)
    assert moving.json("kv get -version=4 secret/web/db")["data"]["data"] == {"n": 4, "price": 3.1, "ä": ["x", None]}
    lowered = moving.json("read secret/metadata/lowered")["data"]
    assert (len(lowered["versions"]), lowered["max_versions"]) == (9, 3)
    assert moving.json("read secret/metadata/empty")["data"]["cas_required"] is True

    assert moving("kv get -field=user", "team/old ones/a%b/c") == "amy"
    mounts = moving.json("secrets list")
    assert mounts["team/old ones/"]["description"] == "since 2016"
    assert "totp/" not in mounts
    assert moving(f"write -field=plaintext transit/decrypt/open ciphertext={ciphertext}") == "aGVsbG8="
    moving("write transit/encrypt/closed plaintext=aGVsbG8=", code=2)
    assert "closed" not in moving("list transit/keys")
    assert moving("policy read web") == POLICY.strip()
    assert moving.json("read auth/userpass/users/amy")["data"]["token_ttl"] == 3600
    tuning = moving.json("read sys/auth/userpass/tune")["data"]
    assert (tuning["max_lease_ttl"], tuning["user_lockout_threshold"]) == (8 * 3600, 2)
    assert moving("read -field=user_lockout_threshold sys/auth/machines/tune") == "5"
    role_id = vault.client.read("auth/machines/role/web/role-id")["data"]["role_id"]
    assert moving("read -field=role_id auth/machines/role/web/role-id") == role_id

    assert {outcome.rpartition(" ")[2] for outcome in counts(moving)} == {"same"}
    assert not list(tmp_path.iterdir()), "nothing is written on this side"

    moving("auth tune -user-lockout-threshold=3 -user-lockout-duration=1h userpass")
    tuning = moving.json("read sys/auth/userpass/tune")["data"]
    assert (tuning["user_lockout_threshold"], tuning["user_lockout_duration"]) == (3, 3600)
    assert counts(moving, code=2)["auth tuning differs"] == 1


def rule(path: str, capability: str = "read") -> str:
    return f'path "{path}" {{ capabilities = ["{capability}"] }}\n'


def put(vault: VaultServer, path: str, /, **data: Any) -> Any:
    """Write to the source, and return the response's data."""
    response = vault.client.write_data(path, data=data)
    return response.get("data") if isinstance(response, dict) else None


def outcomes(report: dict[str, Any]) -> dict[str, str]:
    """Return the outcomes other than `same` and `copied`, by name."""
    entries = report["entries"] + report["only_in_target"] + report["unverified"]
    return {entry["name"]: entry["outcome"] for entry in entries if entry["outcome"] not in ("same", "copied")}


@pytest.mark.parametrize("strict_rules", [False, True])
def test_report_names_strict_rules_if_the_source_has_other_rules(
    running: Running, moving: Holdfast, empty_vault: VaultServer, strict_rules: bool
) -> None:
    advice = f"enabled=true strict_rules={str(not strict_rules).lower()}"
    with running.client() as client:
        before = {"strict_rules": False, **client.logical.read("sys/config/vault-mode").data}
        client.logical.write("sys/config/vault-mode", {"enabled": True, "strict_rules": strict_rules})
        try:
            from_vault = moving("migrate vault -dry-run", **empty_vault.environment)
            with mock.patch.object(Version, "from_health", return_value=Version((2, 6), OPENBAO)):
                from_openbao = moving("migrate vault -dry-run", **empty_vault.environment)
        finally:
            client.logical.write("sys/config/vault-mode", before)
    assert (advice in from_vault, advice in from_openbao) == (strict_rules, not strict_rules)


def test_restrictions_and_roles_are_copied(running: Running, moving: Holdfast, empty_vault: VaultServer) -> None:
    vault = empty_vault
    for method in ("userpass", "jwt", "kubernetes", "cert", "ldap"):
        put(vault, f"sys/auth/{method}", type=method, config={"default_lease_ttl": "2h"})
    accessor = vault.client.read("sys/auth/userpass")["data"]["accessor"]
    for path in ("home/amy", "team", "common/motd", "common/forbidden"):
        put(vault, f"secret/data/{path}", data={"a": "b"})
    default = vault.client.read("sys/policies/acl/default")["data"]["policy"]
    default += rule("secret/data/common/*") + rule("secret/data/common/forbidden", "deny")
    put(vault, "sys/policies/acl/default", policy=default)
    put(
        vault, "sys/policies/acl/home", policy=rule(f"secret/data/home/{{{{identity.entity.aliases.{accessor}.name}}}}")
    )
    put(vault, "sys/policies/acl/team", policy=rule("secret/data/team"))
    ids = {}
    for name in ("amy", "disabled", "twofactor"):
        put(vault, f"auth/userpass/users/{name}", password="first password", token_policies="home")
        ids[name] = put(vault, "identity/entity", name=name, disabled=name == "disabled")["id"]
        put(vault, "identity/entity-alias", name=name, mount_accessor=accessor, canonical_id=ids[name])
    inner = put(vault, "identity/group", name="inner", member_entity_ids=[ids["amy"]])["id"]
    put(vault, "identity/group", name="outer", member_group_ids=[inner], policies=["team"])
    external = put(vault, "identity/group", name="external", type="external")["id"]
    ldap = vault.client.read("sys/auth/ldap")["data"]["accessor"]
    put(vault, "identity/group-alias", name="staff", mount_accessor=ldap, canonical_id=external)
    totp = put(vault, "identity/mfa/method/totp", issuer="company")["method_id"]
    put(vault, "identity/mfa/login-enforcement/admins", mfa_method_ids=[totp], identity_entity_ids=[ids["twofactor"]])
    put(vault, "sys/audit/file", type="file", options={"file_path": "stdout"})
    for engine in ("pki", "ssh", "database"):
        put(vault, f"sys/mounts/{engine}", type=engine)
    certificate = put(vault, "pki/root/generate/internal", common_name="Root", key_type="ec")["certificate"]
    public_key = x509.load_pem_x509_certificate(certificate.encode()).public_key()
    pem = public_key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    objects: dict[str, dict[str, Any]] = {
        "sys/quotas/rate-limit/global": {"rate": 5000},
        "sys/policies/password/digits": {"policy": 'length = 20\nrule "charset" { charset = "0123456789" }'},
        "auth/token/roles/jobs": {"allowed_policies": ["team"], "renewable": False},
        "auth/jwt/config": {"jwt_validation_pubkeys": [pem.strip()], "bound_issuer": "ci"},
        "auth/jwt/role/ci": {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["ci"]},
        "auth/kubernetes/config": {"kubernetes_host": "https://127.0.0.1:1", "kubernetes_ca_cert": certificate},
        "auth/kubernetes/role/shop": {"bound_service_account_names": ["a"], "bound_service_account_namespaces": ["b"]},
        "auth/cert/certs/web": {"certificate": certificate, "allowed_common_names": ["web"]},
        "auth/ldap/groups/staff": {"policies": ["team"]},
        "auth/ldap/users/amy": {"policies": ["team"]},
        "identity/oidc/key/signing": {"allowed_client_ids": ["*"], "algorithm": "ES256"},
        "identity/oidc/role/workload": {"key": "signing"},
        "pki/roles/web": {"allowed_domains": ["example.org"], "allow_localhost": False},
        "ssh/roles/admin": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "admin"},
        "database/roles/reader": {"db_name": "shop", "creation_statements": ["CREATE ROLE x"]},
    }
    for path, data in objects.items():
        put(vault, path, **data)

    moving("migrate vault -dry-run", **vault.environment)
    moving("migrate vault", **vault.environment)

    with running.client() as client:
        for path, data in objects.items():
            stored = client.logical.read(path).data
            assert {name: stored[name] for name in data} == data, path
        assert "file/" in client.logical.read("sys/audit").data
        assert client.logical.read("identity/group/name/external").data["alias"]["name"] == "staff"
        for name in ids:
            client.logical.write(f"auth/userpass/users/{name}/password", {"password": "second password"})
    login = "write auth/userpass/login/{} password='second password'"
    auth = moving.json(login.format("amy"))["auth"]
    assert auth["lease_duration"] == 7200
    for path, code in {"home/amy": 0, "team": 0, "common/motd": 0, "common/forbidden": 2}.items():
        moving(f"kv get secret/{path}", HOLDFAST_TOKEN=auth["client_token"], code=code)
    moving(login.format("disabled"), code=2)
    with running.client() as client:
        pending = client.logical.write("auth/userpass/login/twofactor", {"password": "second password"}).auth
    assert pending["mfa_requirement"]
    assert not pending["client_token"]
    assert {outcome.rpartition(" ")[2] for outcome in counts(moving, **vault.environment)} == {"same"}


def test_logins_are_withheld_until_their_restrictions_are_copied(moving: Holdfast, empty_vault: VaultServer) -> None:
    vault = empty_vault
    for path in ("staff", "guests"):
        put(vault, f"sys/auth/{path}", type="userpass")
        put(vault, f"auth/{path}/users/amy", password="first password")
    put(vault, "auth/guests/users/bob", password="first password", token_policies="stale")
    put(vault, "sys/auth/okta", type="okta")
    not_copied = vault.client.read("sys/auth/okta")["data"]["accessor"]
    for name, mount in (("stale", not_copied), ("never-matched", "auth_userpass_00000000")):
        text = rule("secret/{{identity.entity.aliases.%s.name}}" % mount, "deny")  # noqa: UP031
        put(vault, f"sys/policies/acl/{name}", policy=text)
    duo = put(vault, "identity/mfa/method/duo", secret_key="a", integration_key="b", api_hostname="127.0.0.1:1")
    accessor = vault.client.read("sys/auth/staff")["data"]["accessor"]
    enforcement = "identity/mfa/login-enforcement/staff"
    put(vault, enforcement, mfa_method_ids=[duo["method_id"]], auth_method_accessors=[accessor])

    def run(flags: str = "", *, code: int, **environment: str) -> dict[str, str]:
        ended = moving.run(f"-format=json migrate vault {flags}", **vault.environment | environment)
        assert ended.code == code, ended
        return outcomes(ended.json)

    put(
        vault,
        "sys/policies/acl/blind",
        policy=rule("identity/*", "deny") + 'path "*" { capabilities = ["read", "list", "sudo"] }',
    )
    blind = vault.client.auth.token.create(policies=["blind"])["auth"]["client_token"]
    assert run(code=2, VAULT_TOKEN=blind)["auth/guests/users/amy"] == "withheld"
    moving("read auth/guests/users/amy", code=2)

    assert run(code=2) == {
        enforcement: "failed",
        "auth/staff/users/amy": "withheld",
        "stale": "failed",
        "never-matched": "failed",
        "auth/guests/users/bob": "withheld",
    }
    moving("read auth/guests/users/amy")
    moving("read auth/guests/users/bob", code=2)
    moving("read auth/staff/users/amy", code=2)

    moving("write identity/mfa/method/totp method_name=app issuer=company")
    method = moving("read -field=id identity/mfa/method/totp/app")
    moving(f"write {enforcement} mfa_method_ids={method} auth_method_types=userpass")
    assert run("-exclude=stale -exclude=never-matched", code=0) == {}
    moving("read auth/staff/users/amy")


def test_unknown_setting_fails_a_role_even_if_it_was_copied_before(running: Running) -> None:
    """The responses have fields of OpenBao, which restrict nothing at their defaults."""
    role = {"allow_any_name": True, "not_after_bound": "permit", "not_before": ""}
    with running.client() as client:
        client.logical.write("sys/mounts/pki", {"type": "pki"})
        target = Target(client, write=True)
        assert target.document(to_document("role", "pki/roles/web", "pki/roles/*", role))[0] == "copied"
        restricted = to_document("role", "pki/roles/web", "pki/roles/*", role | {"not_after_bound": "forbid"})
        with pytest.raises(FailedPrecondition, match="cannot import these settings: not_after_bound"):
            target.comparing().document(restricted)


def test_copied_policy_never_grants_more_than_source(
    running: Running, moving: Holdfast, empty_vault: VaultServer
) -> None:
    vault = empty_vault
    vault.client.delete("sys/mounts/secret")
    put(vault, "sys/mounts/secret", type="kv", local=True)  # version 1; a new cluster has version 2 at this path
    put(vault, "sys/mounts/ssh", type="ssh", local=True, config={"max_lease_ttl": "1h"})
    put(vault, "sys/auth/userpass", type="userpass", local=True)
    accessor = vault.client.read("sys/auth/userpass")["data"]["accessor"]
    own_name = "{{identity.entity.aliases.%s.name}}"
    role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users_template": True}
    put(vault, "ssh/roles/own", allowed_users=own_name % accessor, **role)
    entity = put(vault, "identity/entity", name="amy")["id"]
    put(vault, "identity/entity-alias", name="amy", mount_accessor=accessor, canonical_id=entity)
    hidden = ("secret/hidden", f"secret/identity/{entity}/review")
    for path in ("secret/open", *hidden):
        put(vault, path, a="b")
    merge = 'path "identity/entity/merge" { capabilities = ["update"] denied_parameters = { "to_entity_id" = ["%s"] } }'
    policies = {
        "most": rule("secret/*") + "".join(rule(path, "deny") for path in hidden) + merge % entity,
        "templated": rule("secret/*") + rule("secret/identity/{{identity.entity.id}}/review", "deny"),
    }
    for name, text in policies.items():
        put(vault, f"sys/policies/acl/{name}", policy=text)
    for name in (*policies, "deleted"):
        put(vault, f"auth/userpass/users/{name}", password="first password", token_policies=name)
    put(vault, "sys/config/cors", allowed_origins=["https://example.org"], allowed_headers=["X-Team"])
    put(vault, "sys/config/auditing/request-headers/X-Team", hmac=True)
    put(vault, "sys/config/ui/headers/X-Frame-Options", values=["DENY"])
    moving("policy write deleted -", stdin=rule("*"))

    def run(flags: str, code: int) -> Any:
        ended = moving.run(f"-format=json migrate vault {flags}", **vault.environment)
        assert ended.code == code, ended
        return ended.json

    planned, report = run("-dry-run", 2), run("", 2)
    withheld = {f"auth/userpass/users/{name}": "withheld" for name in ("templated", "deleted")}
    assert outcomes(planned) == outcomes(report) == {"templated": "failed", "deleted": "extra", **withheld}
    assert "sys/config/ui/headers/X-Frame-Options".lower() in {item["name"].lower() for item in report["left_out"]}
    token = moving("token create -field=token -policy=most")
    assert moving("kv get -field=a secret/open", HOLDFAST_TOKEN=token) == "b"
    for path in hidden:
        assert "denied" in moving(f"kv get {path}", HOLDFAST_TOKEN=token, code=2)
    with running.client() as client:
        read = {path: client.logical.read(path).data for path in ("sys/mounts", "sys/auth", "sys/config/cors")}
        assert [read["sys/mounts"][path]["local"] for path in ("secret/", "ssh/")] == [True, True]
        assert read["sys/auth"]["userpass/"]["local"]
        assert read["sys/auth"]["userpass/"]["local_aliases"]
        assert [alias["local"] for alias in client.logical.read("identity/entity/name/amy").data["aliases"]] == [True]
        assert read["sys/mounts"]["ssh/"]["config"]["max_lease_ttl"] == 3600
        assert read["sys/config/cors"]["allowed_origins"] == ["https://example.org"]
        assert client.logical.read("sys/config/auditing/request-headers").data["headers"] == {"x-team": {"hmac": True}}
        new_accessor = read["sys/auth"]["userpass/"]["accessor"]
        assert client.logical.read("ssh/roles/own").data["allowed_users"] == own_name % new_accessor
        assert merge % client.logical.read("identity/entity/name/amy").data["id"] in moving("policy read most")

        moving("policy write templated -", stdin=policies["most"])
        assert outcomes(run("-prune", 0)) == {"deleted": "removed"}
        moving("read auth/userpass/users/deleted")

        client.logical.delete("sys/config/cors")
        client.logical.delete("sys/config/auditing/request-headers/x-team")
    moving("secrets disable secret")
    moving("secrets enable -path=secret -version=2 kv")
    moving("kv put secret/own a=b")
    assert (
        outcomes(run("-dry-run", 2)).items() >= {"secret/": "differs", "auth/userpass/users/most": "withheld"}.items()
    )


def test_source_deletions_are_reported_and_pruned(moving: Holdfast, empty_vault: VaultServer) -> None:
    vault = empty_vault
    put(vault, "sys/auth/userpass", type="userpass")
    for name in ("amy", "bob"):
        put(vault, f"auth/userpass/users/{name}", password="first password", token_policies="web")
    for path in ("gone/a", "history", "history", "history"):
        put(vault, f"secret/data/{path}", data={"a": "b"})
    put(vault, "sys/auth/approle", type="approle")
    put(vault, "auth/approle/role/web", token_policies="web")
    put(vault, "identity/entity", name="amy", policies=["web"], metadata={"team": "web"})
    moving("secrets enable -path=unused kv")
    moving("migrate vault", **vault.environment)
    moving("kv put secret/local a=b")
    vault.client.delete("secret/metadata/gone/a")
    vault.client.delete("auth/userpass/users/bob")
    put(vault, "secret/destroy/history", versions=[1])
    put(vault, "secret/delete/history", versions=[2])
    put(vault, "secret/data/history", data={"a": "c"})
    put(vault, "auth/userpass/users/amy", token_policies=[])
    put(vault, "auth/approle/role/web", token_policies=[])
    put(vault, "identity/entity/name/amy", policies=[], metadata={}, disabled=True)

    def run(flags: str, code: int) -> dict[str, str]:
        ended = moving.run(f"-format=json migrate vault -exclude=secret/local {flags}", **vault.environment)
        assert ended.code == code, ended
        return outcomes(ended.json)

    gone, amy = ("secret/gone/a", "secret/history", "auth/userpass/users/bob"), "auth/userpass/users/amy"
    changed = (amy, "auth/approle/role/web", "identity/entity/name/amy")
    assert run("", 2) == dict.fromkeys(gone, "extra") | dict.fromkeys(changed, "differs")
    planned = run("-prune -overwrite -dry-run", 0)
    moving("kv get secret/gone/a")
    assert (
        run("-prune -overwrite", 0) == planned == dict.fromkeys(gone, "removed") | dict.fromkeys(changed, "overwritten")
    )
    assert run("", 0) == {}
    moving("kv get secret/gone/a", code=2)
    moving("read auth/userpass/users/bob", code=2)
    moving("kv get secret/local")
    assert moving.json(f"read {amy}")["data"]["token_policies"] == []
    versions = moving.json("read secret/metadata/history")["data"]["versions"].values()
    states = [(version["destroyed"], bool(version["deletion_time"])) for version in versions]
    assert states == [(True, False), (False, True), (False, False), (False, False)]
    moving("kv put unused/a n=1")
    assert run("-prune", 2) == {"unused/": "extra"}
    moving("kv get unused/a")


@pytest.mark.exhaustive
def test_killed_copy_resumes(running: Running, moving: Holdfast, vault: VaultServer, tmp_path: Path) -> None:
    for number in range(300):
        vault.client.secrets.kv.v2.create_or_update_secret(f"many/{number}", {"n": number})
    environment = {
        **os.environ,
        **vault.environment,
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": log_in_reader(running, "reference/migration-api"),
    }
    command = [sys.executable, "-m", "holdfast.client.cli.main", "migrate", "vault", "-path=secret/many"]
    with running.client() as client:
        slowly = {"path": "secret/import/many", "rate": 20}  # or the copy may finish before it is killed
        client.logical.write("sys/quotas/rate-limit/slowly", slowly)
        process = subprocess.Popen([*command, "-concurrency=1"], env=environment, stdout=subprocess.DEVNULL)
        eventually(lambda: list(client.kv.list("many")), "the first secrets have arrived")
        process.send_signal(signal.SIGKILL)
        process.wait(30)
        client.logical.delete("sys/quotas/rate-limit/slowly")
        arrived = len(list(client.kv.list("many")))
        assert 0 < arrived < 300
        counted = counts(moving, "-path=secret/many")
        same = counted["secret same"]
        assert same in (arrived, arrived + 1), "one may have been under way"
        assert counted == {"mount same": 1, "secret copied": 300 - same, "secret same": same}
        assert len(list(client.kv.list("many"))) == 300


def test_existing_secrets_are_preserved_without_overwrite(moving: Holdfast, vault: VaultServer) -> None:
    kv = vault.client.secrets.kv.v2
    kv.create_or_update_secret("both/other", {"from": "vault"})
    kv.create_or_update_secret("both/equal", {"a": "1"})
    moving("kv put secret/both/other from=here")
    moving("kv put secret/both/equal a=0")
    moving("kv put secret/both/equal a=1")
    flags = "-path=secret/both"
    assert counts(moving, flags, code=2) == {"mount same": 1, "secret differs": 1, "secret same": 1}
    assert "secret/both/other: differs: the target has other data" in moving(f"migrate vault {flags}", code=2)
    assert moving("kv get -field=from secret/both/other") == "here"
    assert counts(moving, f"{flags} -overwrite")["secret overwritten"] == 1
    assert moving("kv get -field=from secret/both/other") == "vault"
    assert moving("kv get -version=1 -field=from secret/both/other") == "here", "it is a new version"
    assert counts(moving, flags)["secret same"] == 2


@pytest.mark.parametrize("flags", ["", "-resume"])
def test_incremental_copy_adds_new_data(moving: Holdfast, vault: VaultServer, flags: str) -> None:
    kv, path = vault.client.secrets.kv.v2, f"grows{flags}"
    kv.create_or_update_secret(f"{path}/a", {"n": 1})
    assert counts(moving, f"{flags} -path=secret/{path}")["secret copied"] == 1
    kv.create_or_update_secret(f"{path}/a", {"n": 2})
    assert counts(moving, f"{flags} -path=secret/{path}")["secret updated"] == 1
    assert moving(f"kv get -field=n secret/{path}/a") == "2"
    assert moving(f"kv get -field=n -version=1 secret/{path}/a") == "1"
    assert counts(moving, f"{flags} -path=secret/{path}") == {"mount same": 1, "secret same": 1}


@pytest.mark.exhaustive
def test_subtree_is_copied_to_another_path(moving: Holdfast, vault: VaultServer) -> None:
    for path in ("part/a", "part/old/b", "part/old/c/d", "party"):
        vault.client.secrets.kv.v2.create_or_update_secret(path, {"path": path})
    assert counts(moving, "-path=secret/part -to=shop/kv/moved -exclude='secret/part/old/c'") == {
        "mount copied": 1,
        "secret copied": 2,
    }
    assert moving("kv get -field=path shop/kv/moved/old/b") == "part/old/b"
    assert sorted(moving("kv list -recursive shop/kv/moved").split()[2:]) == ["a", "old/b"]
    assert counts(moving, "-path=secret/part/a -to=one/kv/b") == {"mount copied": 1, "secret copied": 1}
    assert moving("kv get -field=path one/kv/b") == "part/a"


def test_concurrent_source_change_is_detected(running: Running, vault: VaultServer) -> None:
    kv = vault.client.secrets.kv.v2
    for name in ("a", "b"):
        kv.create_or_update_secret(f"busy/{name}", {"n": 1})

    def change(doing: str, done: int, total: int) -> None:
        if (doing, done) == ("copied", total):
            kv.create_or_update_secret("busy/a", {"n": 2})
            kv.create_or_update_secret("busy/c", {"n": 1})

    api = JsonApi(vault.address, {"X-Vault-Token": vault.client.token})
    with running.client() as client, api:
        source = VaultSource(api, Selection("secret/busy"))
        report = migrate(source, Target(client, write=True), concurrency=2, write=True, progress=change)
    assert not report.complete
    assert sorted(entry.name for entry in report.unverified) == ["secret/busy/a", "secret/busy/c"]


@pytest.mark.exhaustive
def test_source_token_scoped_to_one_folder_suffices(moving: Holdfast, vault: VaultServer) -> None:
    vault.client.secrets.kv.v2.create_or_update_secret("mine/a", {"n": 1})
    rules = 'path "secret/metadata/mine*" { capabilities = ["read", "list"] }\n'
    rules += 'path "secret/data/mine/*" { capabilities = ["read"] }'
    vault.client.sys.create_or_update_acl_policy("mine", rules)
    token = vault.client.auth.token.create(policies=["mine"])["auth"]["client_token"]
    told = moving("migrate vault -path=secret/mine", VAULT_TOKEN=token)
    assert "the target matches the source" in told
    refused = moving("migrate vault -path=secret/mine", VAULT_TOKEN="none", code=2)
    assert "denied" in refused
    refused = moving("migrate vault -path=secret", VAULT_TOKEN=token, code=2)
    assert "folder secret/: failed: the token may not list it" in refused


@pytest.mark.exhaustive
def test_target_token_scoped_to_one_mount_suffices(moving: Holdfast, vault: VaultServer) -> None:
    vault.client.secrets.kv.v2.create_or_update_secret("theirs/a", {"n": 1})
    moving("secrets enable -path=theirs/kv kv")
    [policy] = re.findall(r"```hcl\n(.*?)```", PAGE.read_text(), re.DOTALL)
    moving("policy write importer -", stdin=policy.replace("team/kv", "theirs/kv"))
    token = moving("token create -field=token -policy=importer")
    told = moving("migrate vault -path=secret/theirs -to=theirs/kv", HOLDFAST_TOKEN=token)
    assert "the target matches the source" in told
    assert "no KV mount" in moving("migrate vault -path=secret/theirs -to=secret/theirs", HOLDFAST_TOKEN=token, code=2)


def test_namespaces_are_copied(running: Running, holdfast: Holdfast) -> None:
    """The source is another Holdfast cluster, read through the same API."""
    holdfast("namespace create from")
    holdfast("namespace create from/team")
    holdfast("namespace create into")
    holdfast("secrets enable -namespace=from/team -path=deep/kv kv")
    holdfast("kv put -namespace=from/team deep/kv/a n=1")
    holdfast("policy write -namespace=from/team reader -", stdin=POLICY)
    source: dict[str, Any] = {
        "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
        "VAULT_CACERT": str(running.cluster.ca_file),
        "VAULT_TOKEN": running.token,
        "VAULT_NAMESPACE": "from",
    }
    holdfast("migrate vault -namespace=into", **source)
    assert holdfast("kv get -field=n into/team/deep/kv/a") == "1"
    assert holdfast("policy read -namespace=into/team reader") == POLICY.strip()


@pytest.mark.parametrize(
    ("environment", "told"),
    [
        ({"VAULT_ADDR": ""}, "-source=https://vault.example:8200"),
        ({"VAULT_TOKEN": ""}, "vault login"),
        ({"VAULT_ADDR": "ftp://x"}, "https://host:port"),
        ({"VAULT_CACERT": "/nowhere"}, "PEM"),
    ],
)
def test_missing_source_settings_are_reported(moving: Holdfast, environment: dict[str, str], told: str) -> None:
    assert told in moving("migrate vault", code=1, **environment)


@pytest.mark.exhaustive
def test_documented_commands_work(moving: Holdfast, vault: VaultServer, running: Running) -> None:
    vault.client.secrets.kv.v2.create_or_update_secret("team/db", {"n": 1})
    lines = "".join(re.findall(r"<!-- try: vault -->\n```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)).splitlines()
    assert len(lines) == 3
    *whole_store, one_folder = (line.removeprefix("holdfast ") for line in lines)
    with as_root("reference/migration-api", running.token):
        for line in whole_store:
            moving(line)
    moving("secrets enable -path=team/kv -version=2 kv")
    (rules,) = re.findall(r"The target token.*?```hcl\n(.*?)```", PAGE.read_text(), re.DOTALL)
    moving(one_folder, HOLDFAST_TOKEN=log_in_with(running, "tom", TEAM | {"import": rules}))
    assert moving("kv get -field=n team/kv/db") == "1"
