"""`holdfast migrate vault` from a real Vault into a real cluster: everything that can be read arrives as it was."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.command import Holdfast
from support.running import Running, eventually
from support.vault_server import VaultServer, vault_server

from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.run import migrate
from holdfast.client.migration.selection import Selection
from holdfast.client.migration.target import Target
from holdfast.client.migration.vault import VaultSource

PAGE = Path(__file__).parents[2] / "docs/getting-started/migrating.md"
POLICY = 'path "secret/data/web/*" {\n  capabilities = ["read"]\n}\n'


@pytest.fixture(scope="module")
def vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


@pytest.fixture
def moving(running: Running, vault: VaultServer, tmp_path: Path) -> Holdfast:
    """The command with the source's variables set beside the cluster's."""
    return Holdfast(running, home=tmp_path, **vault.environment)


def counts(moving: Holdfast, flags: str = "", *, code: int = 0) -> dict[str, int]:
    """What a migration counts, by kind and outcome."""
    ended = moving.run(f"-format=json migrate vault {flags}")
    assert ended.code == code, ended
    found: dict[str, int] = ended.json["counts"]
    return found


def test_a_whole_store_arrives_with_its_history(moving: Holdfast, vault: VaultServer, tmp_path: Path) -> None:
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
    kv.update_metadata("lowered", max_versions=3)  # which counts from the next write on
    sys_.enable_secrets_engine("kv", "team/old ones", description="since 2016", options={"version": "1"})
    vault.client.write("team/old ones/a%b/c", user="amy")
    sys_.enable_secrets_engine("ssh")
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
    assert "the target matches the source" in report
    assert "ssh/: the engine ssh is not copied" in report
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
        assert ours["versions"][number]["created_time"][:26] == version["created_time"][:26]
        assert ours["versions"][number]["destroyed"] == (number in "56"), "its data cannot be read"
        assert bool(ours["versions"][number]["deletion_time"]) == (number == "5")
    assert (ours["max_versions"], ours["custom_metadata"]) == (4, {"owner": "wéb"})
    assert ours["created_time"][:26] == theirs["created_time"][:26]
    assert moving.json("kv get -version=4 secret/web/db")["data"]["data"] == {"n": 4, "price": 3.1, "ä": ["x", None]}
    lowered = moving.json("read secret/metadata/lowered")["data"]
    assert (len(lowered["versions"]), lowered["max_versions"]) == (9, 3)
    assert moving.json("read secret/metadata/empty")["data"]["cas_required"] is True

    assert moving("kv get -field=user", "team/old ones/a%b/c") == "amy"
    mounts = moving.json("secrets list")
    assert mounts["team/old ones/"]["description"] == "since 2016"
    assert "ssh/" not in mounts
    assert moving(f"write -field=plaintext transit/decrypt/open ciphertext={ciphertext}") == "aGVsbG8="
    assert "closed" not in moving("list transit/keys")
    assert moving("policy read web") == POLICY.strip()
    assert moving.json("read auth/userpass/users/amy")["data"]["token_ttl"] == 3600
    tuning = moving.json("read sys/auth/userpass/tune")["data"]
    assert (tuning["max_lease_ttl"], tuning["user_lockout_threshold"]) == (8 * 3600, 2)
    moving("auth tune -user-lockout-threshold=3 -user-lockout-duration=1h userpass")
    tuning = moving.json("read sys/auth/userpass/tune")["data"]
    assert (tuning["user_lockout_threshold"], tuning["user_lockout_duration"]) == (3, 3600)
    role_id = vault.client.read("auth/machines/role/web/role-id")["data"]["role_id"]
    assert moving("read -field=role_id auth/machines/role/web/role-id") == role_id

    assert {outcome.rpartition(" ")[2] for outcome in counts(moving)} == {"same"}
    assert not list(tmp_path.iterdir()), "nothing is written on this side"


def test_a_run_that_was_killed_goes_on(running: Running, moving: Holdfast, vault: VaultServer, tmp_path: Path) -> None:
    for number in range(300):
        vault.client.secrets.kv.v2.create_or_update_secret(f"many/{number}", {"n": number})
    environment = {
        **os.environ,
        **vault.environment,
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }
    command = [sys.executable, "-m", "holdfast.client.cli.main", "migrate", "vault", "-path=secret/many"]
    with running.client() as client:
        slowly = {"path": "secret/import/many", "rate": 20}  # or all may have arrived before it is killed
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


def test_other_contents_stay_unless_they_are_to_be_overwritten(moving: Holdfast, vault: VaultServer) -> None:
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
def test_what_was_added_since_is_added(moving: Holdfast, vault: VaultServer, flags: str) -> None:
    kv, path = vault.client.secrets.kv.v2, f"grows{flags}"
    kv.create_or_update_secret(f"{path}/a", {"n": 1})
    assert counts(moving, f"{flags} -path=secret/{path}")["secret copied"] == 1
    kv.create_or_update_secret(f"{path}/a", {"n": 2})
    assert counts(moving, f"{flags} -path=secret/{path}")["secret updated"] == 1
    assert moving(f"kv get -field=n secret/{path}/a") == "2"
    assert moving(f"kv get -field=n -version=1 secret/{path}/a") == "1"
    assert counts(moving, f"{flags} -path=secret/{path}") == {"mount same": 1, "secret same": 1}


def test_a_part_goes_elsewhere(moving: Holdfast, vault: VaultServer) -> None:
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


def test_a_source_that_changes_meanwhile_is_noticed(running: Running, vault: VaultServer) -> None:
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


def test_a_token_for_one_folder_is_enough(moving: Holdfast, vault: VaultServer) -> None:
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


def test_a_token_for_one_mount_of_the_target_is_enough(moving: Holdfast, vault: VaultServer) -> None:
    vault.client.secrets.kv.v2.create_or_update_secret("theirs/a", {"n": 1})
    moving("secrets enable -path=theirs/kv kv")
    [policy] = re.findall(r"```hcl\n(.*?)```", PAGE.read_text(), re.DOTALL)
    moving("policy write importer -", stdin=policy.replace("team/kv", "theirs/kv"))
    token = moving("token create -field=token -policy=importer")
    told = moving("migrate vault -path=secret/theirs -to=theirs/kv", HOLDFAST_TOKEN=token)
    assert "the target matches the source" in told
    assert "no KV mount" in moving("migrate vault -path=secret/theirs -to=secret/theirs", HOLDFAST_TOKEN=token, code=2)


def test_namespaces_come_along(running: Running, holdfast: Holdfast) -> None:
    """From another cluster of Holdfast, by the same API."""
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
def test_a_source_that_is_not_described_is_asked_for(moving: Holdfast, environment: dict[str, str], told: str) -> None:
    assert told in moving("migrate vault", code=1, **environment)


def test_the_lines_of_the_page_work_as_typed(moving: Holdfast, vault: VaultServer) -> None:
    vault.client.secrets.kv.v2.create_or_update_secret("team/db", {"n": 1})
    lines = "".join(re.findall(r"<!-- try: vault -->\n```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)).splitlines()
    assert len(lines) == 3
    for line in lines:
        moving(line.removeprefix("holdfast "))
    assert moving("kv get -field=n team/kv/db") == "1"
