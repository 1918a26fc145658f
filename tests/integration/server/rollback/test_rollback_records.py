"""Secret IDs, signing keys and plugin records go back through `sys/raw`, and what nobody changed is not written."""

import base64
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import jwt
import pytest
from support.processes.command import Holdfast
from support.processes.running import configured, eventually, running_cluster
from support.processes.terminal import run_in_terminal
from support.sample_plugins import binary as plugins
from support.servers.vault_server import vault_command
from support.vault.rollbacks import InterruptedVault, SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault
from support.vault.vault_versions import ROLLBACK_TARGETS, vault_program

from holdfast.common.migration.versions import Version
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.server.rollback import raw_storage, runner
from holdfast.server.rollback.copiers import signing_keys
from holdfast.server.rollback.raw_storage import RawStorage
from holdfast.server.rollback.report import Report
from holdfast.server.rollback.vault import Vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault", "vault-test-plugin")]

EXCEPTION = 'path "transit/hmac/%s" { capabilities = ["deny"] }\n'
FOLDER = 'path "secret/metadata/team/*" { capabilities = ["read", "list"] }'
POLICIES = {
    "admin": 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }',
    "browse": 'path "secret/metadata/+" { capabilities = ["list"] }',
    "team": FOLDER,
    "exception": EXCEPTION % "old",
    "extended": EXCEPTION % "old",
}
ALGORITHMS = {"withdrawn": "ES256", "retired": "EdDSA", "new": "RS256"}
CONFLICT = "plugin-records:store/"
SWITCHED = "transit-key:transit/counter"


def issue_secret_id(api: Api, role: str, **settings: Any) -> dict[str, str]:
    data = api.write(f"auth/approle/role/{role}/secret-id", **settings)["data"]
    return {"role_id": role, "secret_id": data["secret_id"]}


def log_in(api: Api, login: dict[str, str]) -> Any:
    return api.request("POST", "auth/approle/login", login, token="").json().get("auth")


def add_signing_key(api: Api, name: str) -> None:
    api.write(f"identity/oidc/key/{name}", allowed_client_ids="*", algorithm=ALGORITHMS[name])
    api.write(f"identity/oidc/role/{name}", key=name, ttl="1h")


def sign(api: Api, name: str, login: dict[str, str]) -> Any:
    return api.read(f"identity/oidc/token/{name}", token=log_in(api, login)["client_token"])["token"]


def verifies(api: Api, token: str) -> bool:
    keys = {key["kid"]: jwt.PyJWK(key) for key in api.call("GET", "identity/oidc/.well-known/keys")["keys"]}
    key = keys.get(jwt.get_unverified_header(token)["kid"])
    return key is not None and bool(jwt.decode(token, key, [key.algorithm_name], options={"verify_aud": False}))


def fill_vault(vault: RaftVault, checksum: str) -> SimpleNamespace:
    vault.write(f"sys/plugins/catalog/secret/{plugins.SECRETS}", command=plugins.SECRETS, sha256=checksum)
    for path, engine in {"secret": "kv-v2", "transit": "transit", "store": plugins.SECRETS}.items():
        vault.write(f"sys/mounts/{path}", type=engine)
    for name in ("kept", "changed", "deleted", "contested"):
        vault.write(f"store/data/{name}", v="imported")
    for name, text in POLICIES.items():
        vault.write(f"sys/policies/acl/{name}", policy=text)
    vault.write("sys/auth/approle", type="approle")
    for name in ("app", "unused", "late"):
        vault.write(f"auth/approle/role/{name}", role_id=name, token_policies="admin")
    for name in ("a", "b"):
        vault.write(f"transit/keys/{name}", auto_rotate_period="24h")
    held = SimpleNamespace(logins={name: issue_secret_id(vault, "app") for name in ("imported", "destroyed in Vault")})
    held.tokens = {}
    for name in ("withdrawn", "retired"):
        add_signing_key(vault, name)
        held.tokens[name] = sign(vault, name, held.logins["imported"])
    held.imported_lease = vault.read("store/creds/r?ttl=1h")["id"]
    eventually(lambda: vault.request("POST", "secret/data/a", {"data": {"v": "1"}}).ok, "KV is ready")
    return held


def add_counter_mode_key(cluster: Api, held: SimpleNamespace) -> None:
    """Add a key as Vault 1.19 imports it, and encrypt with it."""
    cluster.write("transit/keys/counter", derived=True, exportable=True, allow_plaintext_backup=True)
    document = json.loads(base64.b64decode(cluster.read("transit/backup/counter")["backup"]))
    document["policy"] |= {"kdf": 0, "Imported": True}
    cluster.write("transit/restore/counter", backup=to_base64(document), force=True)
    held.ciphertext = cluster.write("transit/encrypt/counter", plaintext="AQID", context="BAUG")["data"]["ciphertext"]
    document["policy"]["kdf"] = 1
    held.switched_backup = to_base64(document)


def to_base64(document: dict[str, Any]) -> str:
    return base64.b64encode(json.dumps(document).encode()).decode()


def decrypts_after_reload(held: SimpleNamespace) -> bool:
    held.vault.write("sys/plugins/reload/backend", mounts=["transit/"])
    return held.vault.request("POST", "transit/decrypt/counter", {"ciphertext": held.ciphertext, "context": "BAUG"}).ok


def change_holdfast(cluster: Api, held: SimpleNamespace) -> None:
    add_counter_mode_key(cluster, held)
    cluster.write("sys/policies/acl/extended", policy=EXCEPTION % "old" + EXCEPTION % "new")
    cluster.write("sys/policies/acl/new-team", policy=FOLDER)
    cluster.write("auth/approle/role/local", role_id="local", local_secret_ids=True)
    held.logins |= {name: issue_secret_id(cluster, name) for name in ("app", "unused", "local", "late")}
    held.logins["limited"] = issue_secret_id(cluster, "app", num_uses=2, ttl="1h", metadata='{"a": "b"}')
    held.logins["bound"] = issue_secret_id(cluster, "app", cidr_list="192.0.2.0/24")
    held.logins["misread"] = issue_secret_id(cluster, "app", cidr_list="198.51.100.0/24")
    assert log_in(cluster, held.logins["limited"])
    cluster.write("identity/oidc/key/withdrawn/rotate", verification_ttl=1)
    cluster.write("identity/oidc/key/retired/rotate")
    add_signing_key(cluster, "new")
    held.tokens["new"] = sign(cluster, "new", held.logins["app"])
    for name in ("changed", "contested", "new/a%25b"):
        cluster.write(f"store/data/{name}", v="holdfast")
    cluster.call("DELETE", "store/data/deleted")
    held.lease = cluster.call("GET", "store/creds/r?ttl=1h")["lease_id"]
    for name in ("a", "b"):
        cluster.write(f"transit/keys/{name}/rotate")
    for number in range(30):
        cluster.write("secret/data/a", data={"v": number})
    cluster.write("auth/token/access-key", policies=["team"], no_parent=True, all_regions=True)
    eventually(lambda: not verifies(cluster, held.tokens["withdrawn"]), "the key is withdrawn")


def change_vault(vault: RaftVault, held: SimpleNamespace) -> None:
    vault.write("store/data/contested", v="vault")
    vault.write("auth/approle/role/app/secret-id/destroy", secret_id=held.logins["destroyed in Vault"]["secret_id"])
    held.logins["issued by Vault"] = issue_secret_id(vault, "late")
    for name in ("a", "b"):
        vault.write(f"transit/keys/{name}/rotate")


@contextlib.contextmanager
def migrated(directory: Path, version: str = "1.21") -> Iterator[SimpleNamespace]:
    """Yield Vault, the deactivated cluster and its snapshot, after changes on both sides."""
    checksum = plugins.install(directory / "plugins", plugins.SECRETS)
    settings = configured(plugin_directory=str(directory / "plugins"), plugin_allow_node_user=True)
    with (
        raft_vault(vault_program(version), settings=f'plugin_directory = "{directory / "plugins"}"') as vault,
        running_cluster(1, settings) as running,
        contextlib.closing(Api.of_cluster(running)) as cluster,
    ):
        held = fill_vault(vault, checksum)
        held.vault = vault
        held.cluster = cluster
        held.holdfast = Holdfast(running)
        file = vault.save_snapshot(directory / "vault.snap")
        held.holdfast("migrate vault-snapshot", str(file), stdin="\n".join(vault.keys[:2]))
        cluster.write("sys/import/deactivate")
        held.unchanged = SavedCluster.of(running, directory / "unchanged.hfsnap").run(vault, writes=0)
        cluster.write("sys/import/activate")
        change_holdfast(cluster, held)
        cluster.write("sys/import/deactivate")
        held.saved = SavedCluster.of(running, directory / "final.hfsnap")
        change_vault(vault, held)
        yield held


def with_status(**fields: str) -> Any:
    async def status(vault: Vault) -> Any:
        return await Vault.status(vault) | fields

    return mock.patch.object(InterruptedVault, "status", status)


async def download_half(vault: Vault, path: str, output: Any) -> None:
    await Vault.download(vault, path, output)
    output.truncate(output.tell() // 2)


async def write_without_one_network(raw: RawStorage, key: str, fields: dict[str, Any]) -> None:
    await raw.write(key, json.dumps(fields).replace('"198.51.100.0/24"', "").encode())


def copied_kinds(report: Report) -> set[str]:
    written = {change.kind for change in report.changes if change.action in ("create", "update")}
    return written & {"secret ID", "signing key", "plugin record"}


@pytest.fixture(scope="module", params=ROLLBACK_TARGETS)
def returned(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    directory = tmp_path_factory.mktemp("rollback")
    with migrated(directory, request.param) as held:
        saved, vault = held.saved, held.vault
        with mock.patch.object(InterruptedVault, "version", return_value=Version((1, 22, 0))):
            held.untested = saved.run(vault, dry_run=True)
        with with_status(storage_type="consul"):
            held.without_backup = saved.run(vault, dry_run=True)
            held.preview = saved.run(vault, dry_run=True, backup=directory / "vault.snap")
        with mock.patch.object(InterruptedVault, "download", download_half), contextlib.suppress(FailedPrecondition):
            saved.run(vault)
        held.after_failed_backup = vault.read("store/data/changed"), list(directory.glob("*vault-before*"))
        with mock.patch.object(RawStorage, "write_json", write_without_one_network):
            with mock.patch.object(runner, "carry_signing_keys"), mock.patch.object(signing_keys, "_EXPIRY_WAIT_S", 0):
                held.without_keys = saved.run(vault)
            held.contested = vault.read("store/data/contested")
            held.keeps_counter_mode = decrypts_after_reload(held)
            vault.write("transit/restore/counter", backup=held.switched_backup, force=True)
            held.report = saved.run(vault, accepted=[CONFLICT, "automatic-rotations", SWITCHED])
        yield held


def test_round_trip_without_changes_writes_nothing(returned: SimpleNamespace) -> None:
    report = returned.unchanged
    assert (report.changes, report.writes, report.backup, report.is_incomplete) == (set(), 0, "", False)


def test_only_new_policy_rules_gain_denials(returned: SimpleNamespace) -> None:
    expected = POLICIES | {"new-team": FOLDER}
    texts = {name: returned.vault.read(f"sys/policies/acl/{name}")["policy"] for name in expected}
    assert [name for name, text in texts.items() if text != expected[name]] == ["extended"]
    assert ("hmac/new/+" in texts["extended"], "hmac/old/+" in texts["extended"]) == (True, False)


def test_records_are_not_written_to_an_untested_version(returned: SimpleNamespace) -> None:
    assert (copied_kinds(returned.untested), len(copied_kinds(returned.preview))) == (set(), 3)


def test_offline_preview_names_what_an_untested_version_loses(returned: SimpleNamespace) -> None:
    def losses(report: Report) -> set[tuple[str, str]]:
        return {(item.kind, item.name) for item in report.findings if item.severity == "not_carried"}

    with mock.patch.object(raw_storage, "TESTED_ROLLBACKS", ()):
        assert losses(returned.saved.list_losses()) == losses(returned.untested)
    assert {kind for kind, _ in losses(returned.saved.list_losses())} == {"tokens", "access keys", "lease"}


def test_records_are_not_written_without_a_backup(returned: SimpleNamespace) -> None:
    assert copied_kinds(returned.without_backup) == set()
    assert "no-backup:vault" in returned.without_backup.unaccepted
    assert returned.after_failed_backup == ({"v": "imported"}, [])
    assert Path(returned.report.backup).stat().st_mode & 0o777 == 0o600


def test_secret_ids_log_in_within_their_restrictions(returned: SimpleNamespace) -> None:
    results = {name: log_in(returned.vault, login) for name, login in returned.logins.items()}
    assert {name for name, auth in results.items() if not auth} == {"bound", "misread", "late", "destroyed in Vault"}
    assert results["limited"]["metadata"]["a"] == "b"
    assert not log_in(returned.vault, returned.logins["limited"])
    lost = {item.name for item in returned.report.findings if item.kind == "secret IDs"}
    assert lost == {"auth/approle/role/app", "auth/approle/role/late"}


def test_vault_publishes_and_uses_holdfasts_signing_keys(returned: SimpleNamespace) -> None:
    assert {name for name, token in returned.tokens.items() if verifies(returned.vault, token)} == {"retired", "new"}
    for name in ALGORITHMS:
        assert verifies(returned.cluster, sign(returned.vault, name, returned.logins["imported"])), name
    assert not [item for item in returned.report.findings if item.kind == "key set"]


def test_a_published_withdrawn_key_leaves_the_rollback_incomplete(returned: SimpleNamespace) -> None:
    assert "key-set:identity/oidc/.well-known/keys" in returned.without_keys.unaccepted
    assert {item.severity for item in returned.without_keys.findings if item.kind == "key set"} == {
        "open",
        "not_carried",
    }


def test_plugin_records_are_copied_back_and_conflicts_need_acceptance(returned: SimpleNamespace) -> None:
    assert returned.contested == {"v": "vault"}
    assert returned.vault.list("store/data") == ["changed", "contested", "kept", "new/"]
    for name in ("changed", "contested", "new/a%25b"):
        assert returned.vault.read(f"store/data/{name}") == {"v": "holdfast"}


def test_one_name_accepts_all_automatic_rotations(returned: SimpleNamespace) -> None:
    assert returned.preview.unaccepted == [CONFLICT, "transit-key:transit/a", "transit-key:transit/b"]
    assert returned.preview.names_to_accept == ["automatic-rotations", CONFLICT]
    assert not returned.report.is_incomplete


def test_key_in_counter_mode_decrypts_after_vault_loads_it_again(returned: SimpleNamespace) -> None:
    assert returned.keeps_counter_mode


def test_key_that_vault_switched_to_hkdf_is_replaced_once_accepted(returned: SimpleNamespace) -> None:
    assert "overwritten" in {item.severity for item in returned.report.findings if item.name == "transit/counter"}
    assert decrypts_after_reload(returned)


def test_estimate_counts_each_kv_version(returned: SimpleNamespace) -> None:
    assert returned.untested.writes > len(returned.untested.changes) + 25
    assert f"Estimated duration: {returned.preview.estimated_s} s" in returned.preview.as_text()


def test_access_keys_for_all_regions_are_reported(returned: SimpleNamespace) -> None:
    assert [item.severity for item in returned.report.findings if item.kind == "access keys"] == ["not_carried"]


def test_revoke_leases_runs_a_plugin_only_for_holdfasts_own_leases(returned: SimpleNamespace) -> None:
    holdfast, cluster = returned.holdfast, returned.cluster
    assert "-yes" in holdfast.run("migrate revoke-leases").err
    assert returned.lease in holdfast("migrate revoke-leases -dry-run")
    assert holdfast.json("migrate revoke-leases -yes -prefix=stor")["revoked"] == []
    assert holdfast.json("migrate revoke-leases -yes -prefix=store")["revoked"] == [returned.lease]
    assert "deactivated" in cluster.request("GET", "store/data/kept").text
    cluster.write("sys/import/activate")
    assert cluster.list("store/issued") == [returned.imported_lease]


@pytest.mark.exhaustive
def test_withdrawn_key_is_rotated_out_without_raw_storage(tmp_path: Path) -> None:
    with migrated(tmp_path) as held, mock.patch.object(raw_storage, "TESTED_ROLLBACKS", ()):
        report = held.saved.run(held.vault, accepted=held.saved.run(held.vault, dry_run=True).unaccepted)
        assert not report.is_incomplete, report.as_text()
        assert {name for name, token in held.tokens.items() if verifies(held.vault, token)} == {"retired"}


@pytest.mark.exhaustive
def test_interrupted_raw_writes_are_resumed(tmp_path: Path) -> None:
    with migrated(tmp_path) as held:
        seen = set[str]()
        report = None
        for _ in range(100):
            with contextlib.suppress(Unavailable):
                report = held.saved.run(held.vault, accepted=[CONFLICT, "automatic-rotations"], seen=seen)
                break
        assert report is not None
        assert not report.is_incomplete, report.as_text()
        assert all(log_in(held.vault, held.logins[name]) for name in ("imported", "app", "unused", "local"))
        assert {name for name, token in held.tokens.items() if verifies(held.vault, token)} == {"retired", "new"}


@pytest.mark.exhaustive
def test_keys_are_entered_once_and_the_backup_restores_vault(tmp_path: Path) -> None:
    with migrated(tmp_path) as held:
        vault = held.vault
        command = [str(Path(sys.executable).with_name("holdfast")), "migrate", "rollback", str(held.saved.file)]
        environment = {"PATH": os.environ["PATH"], "VAULT_ADDR": vault.url, "VAULT_TOKEN": vault.token}
        threshold = held.cluster.call("GET", "sys/seal-status")["t"]
        answers = [(f"{number} of {threshold}", key) for number, key in enumerate(held.saved.shares[:threshold], 1)]
        answers += [("Accept 'automatic", "y"), ("Accept 'plugin", "n"), ("Try again", "y")]
        answers += [("Accept 'plugin", "y"), ("Proceed although", "y")]
        code, output = run_in_terminal(command, environment, answers)
        assert (code, output.count(f" 1 of {threshold}"), "rollback is complete" in output) == (4, 1, True), output

        (backup,) = tmp_path.glob("vault-before-rollback-*.snap")
        subprocess.run(
            [vault_command(), "operator", "raft", "snapshot", "restore", backup],
            env=environment | {"HOME": str(tmp_path)},
            check=True,
        )
        eventually(lambda: vault.request("GET", "store/data/deleted").ok, "the backup is restored")
        assert "holdfast-rollback" not in vault.list("sys/policies/acl")
