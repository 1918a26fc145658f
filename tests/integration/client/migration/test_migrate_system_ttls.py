"""Credentials without a TTL of their own last as long after an import as in Vault, or the verification fails."""

import time
from contextlib import closing
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity
from support.processes.command import run_cli
from support.processes.running import configured, running_cluster
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

DAY_S = 86400


def fill(api: Api) -> None:
    for engine in ("pki", "ssh", "kv"):
        api.write(f"sys/mounts/{engine}", type=engine, config={"max_lease_ttl": "87600h"})
    api.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="87000h")
    api.write("pki/roles/web", allow_any_name=True, key_type="ec")
    api.write("ssh/config/ca", key_type="ed25519")
    api.write("ssh/roles/ops", key_type="ca", allow_user_certificates=True, allowed_users="ops", default_user="ops")
    api.write("kv/app", a="b")


def lifetimes_in_days(api: Api) -> dict[str, int]:
    now = time.time()
    ssh = api.write("ssh/issue/ops", key_type="ed25519")["data"]["signed_key"]
    seconds = {
        "certificate": api.write("pki/issue/web", common_name="web.example")["data"]["expiration"] - now,
        "CA": api.write("pki/root/generate/internal", common_name="Next", key_type="ec")["data"]["expiration"] - now,
        "SSH certificate": load_ssh_public_identity(ssh.strip().encode()).valid_before - now,
        "secret": api.call("GET", "kv/app")["lease_duration"],
        "token": api.write("auth/token/create", policies=["default"])["auth"]["lease_duration"],
    }
    return {name: round(value / DAY_S) for name, value in seconds.items()}


@pytest.mark.parametrize(
    ("settings", "differing"),
    [
        ({"max_lease_ttl": "8760h", "default_lease_ttl": "768h"}, []),
        ({"max_lease_ttl": "9000h"}, ["default_lease_ttl", "max_lease_ttl"]),
    ],
)
def test_verification_fails_if_lifetimes_change(settings: dict[str, str], differing: list[str], tmp_path: Path) -> None:
    with (
        raft_vault(settings='max_lease_ttl = "8760h"') as vault,
        running_cluster(1, configured(**settings)) as running,
        closing(Api.of_cluster(running)) as cluster,
    ):
        fill(vault)
        before = lifetimes_in_days(vault)
        environment = {
            "VAULT_ADDR": vault.url,
            "VAULT_TOKEN": vault.token,
            "HOLDFAST_ADDR": cluster.url,
            "HOLDFAST_TOKEN": cluster.token,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
        }
        command = f"migrate vault-snapshot -verify -format=json {vault.save_snapshot(tmp_path / 'vault.snap')}"
        result = run_cli(environment, tmp_path, command, stdin="\n".join(vault.keys))
        assert [item["name"] for item in result.json["verification"]["differences"]] == differing
        assert result.code == (5 if differing else 0)
        vault.stop()
        assert run_cli(environment, tmp_path, "migrate activate -yes").code == 0
        assert lifetimes_in_days(cluster) == (dict.fromkeys(before, 375) | {"token": 32} if differing else before)
