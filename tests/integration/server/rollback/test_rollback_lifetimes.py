"""Tokens and leases that are overdue by Vault's old data survive the way back, or the offline preview lists them."""

import contextlib
import json
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api
from support.vault.vault_versions import ROLLBACK_TARGETS, VersionedVault, vault_of, vault_program

from holdfast.common.migration.terms import Terms
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.server.rollback import raw_storage
from holdfast.server.rollback.report import Report

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

SIGNER = ec.generate_private_key(ec.SECP256R1())
SALT = "sys/raw/sys/token/salt"
TOKENS = {
    "untouched": {"ttl": "24h"},
    "renewed": {"ttl": "1h"},
    "custom ID": {"ttl": "1h", "id": "plaintext-token"},
    "shortened": {"ttl": "24h"},
    "periodic": {"period": "1h"},
    "limited": {"ttl": "24h", "num_uses": 9},
    "revoked": {"ttl": "1h"},
    "queued": {"ttl": "1h"},
}
SAVED = {"renewed", "custom ID", "periodic", "limited", "child", "orphaned", "login"}
LOST = {"moved", "former member"}


def log_in(api: Api, mount: str, user: str, group: str = "staff") -> Any:
    claims = {"sub": user, "aud": "ci", "groups": [group], "exp": datetime.now(UTC) + timedelta(hours=1), "nbf": 1}
    return api.write(f"auth/{mount}/login", role="app", jwt=jwt.encode(claims, jwt.Key.load(SIGNER, "ES256")))["auth"]


def fill_vault(vault: Api) -> dict[str, Any]:
    """Return tokens by name, each with the lease and the serial number of a certificate."""
    vault.write("sys/mounts/pki", type="pki")
    vault.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="700h")
    vault.write("pki/roles/app", allow_any_name=True, generate_lease=True, key_type="ec", ttl="240h")
    vault.write("sys/policies/acl/app", policy='path "*" { capabilities = ["update"] }')
    public = SIGNER.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    for mount in ("jwt", "old"):
        vault.write(f"sys/auth/{mount}", type="jwt")
        vault.write(f"auth/{mount}/config", jwt_validation_pubkeys=[public])
        claims = {"user_claim": "sub", "groups_claim": "groups", "bound_audiences": "ci"}
        vault.write(f"auth/{mount}/role/app", role_type="jwt", token_policies="app", token_ttl="1h", **claims)
    group = vault.write("identity/group", name="staff", type="external")["data"]["id"]
    accessor = vault.read("sys/auth")["jwt/"]["accessor"]
    vault.write("identity/group-alias", name="staff", mount_accessor=accessor, canonical_id=group)
    tokens = {
        name: vault.write("auth/token/create", policies=["app"], **terms)["auth"] for name, terms in TOKENS.items()
    }
    for name, parent in {"child": "renewed", "orphaned": "revoked"}.items():
        tokens[name] = vault.call("POST", "auth/token/create", {"ttl": "24h"}, token=tokens[parent]["client_token"])[
            "auth"
        ]
    for name, mount in {"login": "jwt", "former member": "jwt", "moved": "old"}.items():
        tokens[name] = log_in(vault, mount, name)
    for token in tokens.values():
        issued = vault.call("POST", "pki/issue/app", {"common_name": "app"}, token=token["client_token"])
        token |= {"lease_id": issued["lease_id"], "serial": issued["data"]["serial_number"]}
    return tokens


def change_holdfast(cluster: Api, tokens: dict[str, Any]) -> None:
    for name in ("renewed", "custom ID", "shortened", "periodic", "revoked", "queued", "login", "former member"):
        cluster.write("auth/token/renew", token=tokens[name]["client_token"], increment="12h")
    cluster.read("auth/token/lookup-self", token=tokens["limited"]["client_token"])
    cluster.write("auth/token/revoke-orphan", token=tokens["revoked"]["client_token"])
    log_in(cluster, "jwt", "former member", "other")
    cluster.write("sys/remount", **{"from": "auth/old", "to": "auth/new"})


def queue_revocation(vault: Api, token: dict[str, Any]) -> None:
    """Store what a Vault leaves that stops before it gets to a revocation."""
    folder = "sys/raw/sys/expire/id/auth/token/create"
    for name in vault.list(folder):
        lease = json.loads(vault.read(f"{folder}/{name}")["value"])
        if lease["auth"]["accessor"] == token["accessor"]:
            vault.write(f"{folder}/{name}", value=json.dumps(lease | {"expire_time": lease["issue_time"]}))


def look_up(api: Api, token: dict[str, Any]) -> Any:
    return api.request("POST", "auth/token/lookup", {"token": token["client_token"]}).json().get("data")


def is_certificate_revoked(api: Api, token: dict[str, Any]) -> bool:
    return bool(api.read(f"pki/cert/{token['serial']}")["revocation_time"])


def find_refusal(saved: SavedCluster, vault: Api, backup: Path) -> str:
    try:
        saved.store_renewals(vault, backup)
    except FailedPrecondition as error:
        return error.message
    return ""


def recover(held: SimpleNamespace, vault: VersionedVault, backup: Path) -> None:
    saved = held.saved
    held.refusals = {"not in recovery mode": find_refusal(saved, vault, backup)}
    vault.write("sys/raw/index/checkpoint", value="{}")
    with vault.recovery_mode() as api:
        held.refusals["the target is Vault Enterprise"] = find_refusal(saved, api, backup)
        api.call("DELETE", "sys/raw/index/checkpoint")
        held.refusals["set VAULT_TOKEN"] = find_refusal(saved, vault, backup)
        held.refusals["only after a backup"] = find_refusal(saved, api, backup.with_name("missing"))
        with mock.patch.object(raw_storage, "TESTED_ROLLBACKS", ()):
            held.refusals[f"the target is Vault {vault.version}"] = find_refusal(saved, api, backup)
        held.planned = saved.store_renewals(api, backup, dry_run=True, writes=0)
        with mock.patch.object(Terms, "decode", return_value=None):
            held.planned_without_terms = saved.store_renewals(api, backup, dry_run=True)
        salt = api.read(f"{SALT}?compressed=false")["value"]
        api.write(SALT, value=f"4{salt}", compression_type="")
        held.with_other_salt = saved.store_renewals(api, backup, dry_run=True)
        api.write(SALT, value=salt, compression_type="")
        with contextlib.suppress(Unavailable):
            saved.store_renewals(api, backup, writes=0)
        held.command = saved.command(api, "-recovery-mode", f"-vault-backup={backup}")
        held.repeated = saved.store_renewals(api, backup)


@pytest.fixture(scope="module", params=ROLLBACK_TARGETS)
def returned(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    directory = tmp_path_factory.mktemp("lifetimes")
    with vault_of(request.param) as vault:
        held = SimpleNamespace(vault=vault, tokens=fill_vault(vault))
        backup = vault.save_snapshot(directory / "vault.snap")
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            Holdfast(running)("migrate vault-snapshot", str(backup), stdin="\n".join(vault.keys))
            cluster.write("sys/import/activate")
            eventually(lambda: look_up(vault, held.tokens["periodic"])["ttl"] < 3597, "a renewal makes a difference")
            change_holdfast(cluster, held.tokens)
            held.granted = {name: look_up(cluster, token) for name, token in held.tokens.items()}
            cluster.write("sys/import/deactivate")
            held.saved = SavedCluster.of(running, directory / "final.hfsnap")
        held.without_recovery = held.saved.run(vault, dry_run=True)
        queue_revocation(vault, held.tokens["queued"])
        for folder in ("auth/token/create", "auth/jwt/login"):
            vault.backdate_leases(folder, timedelta(hours=2))
        recover(held, vault, backup)
        vault.restart()
        eventually(lambda: not look_up(vault, held.tokens["revoked"]), "Vault has expired the token")
        held.report = held.saved.run(vault)
        yield held


def select(held: SimpleNamespace, report: Report, severity: str, field: str = "accessor") -> set[str]:
    """Return the tokens that a report names, or whose leases it names."""
    names = {item.name for item in report.findings if item.severity == severity}
    return {name for name, token in held.tokens.items() if token[field] in names}


def test_tokens_and_their_certificates_survive(returned: SimpleNamespace) -> None:
    vault = returned.vault
    tokens = returned.tokens
    eventually(lambda: not look_up(vault, tokens["queued"]), "Vault has finished the revocation")
    valid = {name for name, token in tokens.items() if look_up(vault, token)}
    assert valid == SAVED | {"untouched", "shortened"}
    eventually(lambda: is_certificate_revoked(vault, tokens["revoked"]), "the revoked token's lease has ended")
    assert not [name for name in valid if is_certificate_revoked(vault, tokens[name])]


@pytest.mark.parametrize("name", ["renewed", "custom ID", "shortened", "periodic", "login"])
def test_expiration_is_the_one_that_holdfast_granted(returned: SimpleNamespace, name: str) -> None:
    granted = datetime.fromisoformat(returned.granted[name]["expire_time"])
    assert datetime.fromisoformat(look_up(returned.vault, returned.tokens[name])["expire_time"]) == granted


def test_spent_uses_stay_spent(returned: SimpleNamespace) -> None:
    assert look_up(returned.vault, returned.tokens["limited"])["num_uses"] == 7


def test_queued_revocation_is_not_cancelled(returned: SimpleNamespace) -> None:
    assert select(returned, returned.planned, "not_carried") == {"queued"}


def test_periodic_token_is_not_renewed_through_the_api(returned: SimpleNamespace) -> None:
    assert select(returned, returned.without_recovery, "not_carried") == {"periodic"}


def test_recovery_step_checks_its_preconditions(returned: SimpleNamespace) -> None:
    assert not {expected: message for expected, message in returned.refusals.items() if expected not in message}


def test_recovery_step_resumes_and_prints_no_token(returned: SimpleNamespace) -> None:
    assert (returned.command.code, returned.repeated.writes) == (3, 0), returned.command
    assert "plaintext-" not in returned.command.out + returned.command.err


def test_recovery_step_reads_a_salt_that_looks_compressed(returned: SimpleNamespace) -> None:
    assert not returned.with_other_salt.is_incomplete


def test_recovery_step_needs_no_recorded_terms(returned: SimpleNamespace) -> None:
    assert returned.planned_without_terms.changes == returned.planned.changes != set()


@pytest.mark.parametrize("field", ["accessor", "lease_id"])
def test_offline_preview_tells_saved_credentials_from_lost_ones(returned: SimpleNamespace, field: str) -> None:
    report = returned.saved.list_losses()
    assert select(returned, report, "note", field) == SAVED | {"queued"}
    assert select(returned, report, "not_carried", field) == LOST
    with mock.patch.object(raw_storage, "TESTED_ROLLBACKS", ()):
        assert select(returned, returned.saved.list_losses(), "not_carried", field) == SAVED | LOST | {"queued"}


def test_offline_preview_needs_no_address_or_token(returned: SimpleNamespace) -> None:
    result = returned.saved.command(returned.vault, "-offline", VAULT_ADDR="", VAULT_TOKEN="")
    assert (result.code, "run the rollback with -recovery-mode" in result.out) == (3, True), result


@pytest.mark.exhaustive
def test_recovery_step_refuses_another_vault(returned: SimpleNamespace) -> None:
    with vault_of("1.21") as other, other.recovery_mode() as api:
        assert "use the original Vault" in find_refusal(returned.saved, api, returned.saved.file)


@pytest.mark.exhaustive
def test_raft_cluster_is_formed_again_after_recovery_mode(tmp_path: Path) -> None:
    def join(node: VersionedVault) -> None:
        node.stop()
        shutil.rmtree(node.directory / "raft")
        node.configure("raft")
        node.launch(vault_program(node.version))
        node.write("sys/storage/raft/join", leader_api_addr=vault.url)
        for key in vault.keys[:2]:
            node.write("sys/unseal", key=key)
        eventually(lambda: node.request("GET", "sys/mounts", token=vault.token).ok, "the node has joined")

    def count_voters() -> int:
        return sum(node["voter"] for node in vault.read("sys/storage/raft/configuration")["config"]["servers"])

    with vault_of("1.21") as vault, vault_of("1.21") as second:
        join(second)
        eventually(lambda: count_voters() == 2, "both nodes vote")
        token = vault.write("auth/token/create", policies=["default"], ttl="1h")["auth"]
        backup = vault.save_snapshot(tmp_path / "vault.snap")
        vault.backdate_leases("auth/token/create", timedelta(hours=2))
        vault.stop()
        second.stop()
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            Holdfast(running)("migrate vault-snapshot", str(backup), stdin="\n".join(vault.keys))
            cluster.write("sys/import/activate")
            cluster.write("auth/token/renew", token=token["client_token"], increment="12h")
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        with vault.recovery_mode() as api:
            saved.store_renewals(api, backup)
        vault.restart()
        assert count_voters() == 1
        join(second)
        assert not saved.run(vault).is_incomplete
        assert second.read("auth/token/lookup-self", token=token["client_token"])["ttl"] > 11 * 3600
