"""The preflight predicts the cutover and plans the rollback, while Vault keeps serving."""

import json
from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace

import pytest
from support.processes.command import CommandResult, Holdfast
from support.processes.running import running_cluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast import installation

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

QUERIES = ("lookup", "lookup-accessor", "capabilities-accessor", "hmac/app")
"""How the POST requests end that change nothing."""


def fill(vault: RaftVault) -> None:
    for path in ("mounts/kv", "mounts/pki", "mounts/transit", "auth/approle"):
        vault.write(f"sys/{path}", type=path.partition("/")[2])
    vault.write("kv/app", password="plaintext-1")
    vault.write("transit/keys/app")
    vault.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="20h")
    vault.write("pki/roles/app", allow_any_name=True, key_type="ec", ttl="1h")
    for name in ("app", "edited"):
        vault.write(f"auth/approle/role/{name}", role_id=f"plaintext-{name}", secret_id_num_uses=5)
    vault.write("auth/approle/role/app/custom-secret-id", secret_id="plaintext-2")


def serve(vault: RaftVault, renewed: str, revoked: str) -> None:
    vault.write("kv/app", password="plaintext-3")
    vault.write("transit/keys/app/rotate")
    vault.write("pki/issue/app", common_name="app")
    vault.write("auth/approle/login", role_id="plaintext-app", secret_id="plaintext-2")
    vault.write("auth/token/renew", token=renewed, increment="9h")
    vault.write("auth/token/revoke", token=revoked)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    folder = tmp_path_factory.mktemp("preflight")
    log = folder / "vault.log"
    accepted = folder / "accepted.txt"
    accepted.touch()
    with (
        raft_vault(settings='default_lease_ttl = "24h"') as vault,
        running_cluster(1) as running,
        closing(Api.of_cluster(running)) as cluster,
    ):
        fill(vault)
        vault.write("sys/audit/file", type="file", options={"file_path": str(log)})
        cluster.write("sys/audit/file", type="file", options={"file_path": str(folder / "holdfast.log")})
        cluster.write("sys/quotas/rate-limit/leftover", rate=10_000)
        cluster.write("sys/config/cors", allowed_origins="https://ui.example")
        cluster.write("auth/token/create-orphan")
        tokens = [vault.write("auth/token/create", policies=["default"])["auth"]["client_token"] for _ in range(2)]
        holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
        file = vault.save_snapshot(folder / "vault.snap")

        def run(command: str) -> CommandResult:
            return holdfast.run(command, f"-accepted={accepted}", str(file), stdin="\n".join(vault.keys[:2]))

        serve(vault, *tokens)
        vault.write("auth/approle/role/edited", role_id="plaintext-4", secret_id_num_uses=7)
        logged = len(log.read_text().splitlines())
        preflight = run("-format=json migrate preflight")
        assert preflight.code == 3, preflight
        requests = [json.loads(line)["request"] for line in log.read_text().splitlines()[logged:]]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(installation, "has_node", lambda: False)
            client_only = run("migrate preflight")
        vault.save_snapshot(file)
        cutover = run("-format=json migrate vault-snapshot -verify")
        yield SimpleNamespace(preflight=preflight, requests=requests, client_only=client_only, cutover=cutover)


def test_preflight_finds_the_cutovers_differences_and_ignores_traffic(site: SimpleNamespace) -> None:
    predicted = {item["id"]: item for item in site.preflight.json["not_accepted"] if "edited" not in item["subject"]}
    assert predicted == {item["id"]: item for item in site.cutover.json["not_accepted"]}
    kinds = {item["kind"] for item in site.cutover.json["verification"]["differences"]}
    assert kinds == {"server setting", "quota", "CORS configuration", "token"}


def test_values_are_shown_unless_secret(site: SimpleNamespace) -> None:
    (role,) = (item for item in site.preflight.json["findings"] if item["name"] == "auth/approle/role/edited")
    assert role["values"] == [
        "role_id: (not shown) in Vault, (not shown) in Holdfast",
        "secret_id_num_uses: 7 in Vault, 5 in Holdfast",
    ]
    assert "plaintext-" not in site.preflight.out + site.preflight.err


def test_rollback_is_planned(site: SimpleNamespace) -> None:
    plan = site.preflight.json["rollback"]
    assert (plan["obstacle"], plan["changes"]) == ("", [])
    assert [item["reason"] for item in plan["losses"]] == ["Vault cannot import them"]
    assert "sys/policies/acl/holdfast-rollback" in {request["path"] for request in site.requests}


def test_nothing_is_written_to_vault(site: SimpleNamespace) -> None:
    paths = {request["path"] for request in site.requests if request["operation"] not in ("read", "list", "help")}
    assert not [path for path in paths if not path.endswith(QUERIES)]


def test_client_without_the_server_package_says_what_it_omits(site: SimpleNamespace) -> None:
    assert site.client_only.code == 0
    assert "Passed in part" in site.client_only.out
