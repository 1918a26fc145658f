"""Vault's API does more or less than a rollback asks: it drops quotas, restarts periods, and keeps cleared values."""

import contextlib
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

PERIODS = {"shortened": ("24h", "1h"), "removed": ("24h", 0), "added-later": (0, 0), "deleted": ("24h", 0)}
"""The period of each token role at the import, and at the renewal."""
LOGIN_ROLES = {"approle": "auth/approle/role/app", "userpass": "auth/userpass/users/app"}
"""These get a period after the renewal."""
UNCLEARED = "uncleared-value:pki/config/cluster"


def look_up(api: Api, accessor: str) -> Any:
    return api.write("auth/token/lookup-accessor", accessor=accessor)["data"]


def fill(vault: Api) -> dict[str, str]:
    """Return the accessors of tokens by name."""
    tokens = {"periodic": vault.write("auth/token/create", policies=["default"], period="1h")}
    for name, (period, _) in PERIODS.items():
        vault.write(f"auth/token/roles/{name}", token_period=period)
        tokens[name] = vault.write(f"auth/token/create/{name}", policies=["default"], ttl="30m")
    for name in LOGIN_ROLES:
        vault.write(f"sys/auth/{name}", type=name)
    vault.write(LOGIN_ROLES["approle"], role_id="app", token_ttl="30m")
    secret_id = vault.write("auth/approle/role/app/secret-id")["data"]["secret_id"]
    tokens["approle"] = vault.write("auth/approle/login", role_id="app", secret_id=secret_id)
    vault.write(LOGIN_ROLES["userpass"], password="password", token_ttl="30m")
    tokens["userpass"] = vault.write("auth/userpass/login/app", password="password")
    for name in ("replaced", "disabled", "old"):
        vault.write(f"sys/auth/{name}", type="userpass")
        vault.write(f"sys/quotas/rate-limit/{name}", path=f"auth/{name}/", rate=500)
    vault.write("sys/mounts/pki", type="pki")
    vault.write("pki/config/cluster", path="https://old.example", aia_path="https://old.example")
    return {name: token["auth"]["accessor"] for name, token in tokens.items()}


def change(cluster: Api, accessors: dict[str, str]) -> None:
    for name, (_, period) in PERIODS.items():
        cluster.write(f"auth/token/roles/{name}", token_period=period)
    for accessor in accessors.values():
        cluster.write("auth/token/renew-accessor", accessor=accessor, increment="1h")
    for path in ("auth/token/roles/added-later", *LOGIN_ROLES.values()):
        cluster.write(path, token_period="24h")
    cluster.call("DELETE", "auth/token/roles/deleted")
    for name in ("replaced", "disabled"):
        cluster.call("DELETE", f"sys/auth/{name}")
    eventually(lambda: cluster.request("POST", "sys/auth/replaced", {"type": "userpass"}).ok, "the path is free")
    cluster.write("sys/remount", **{"from": "auth/old", "to": "auth/new"})
    cluster.write("pki/config/cluster", path="", aia_path="https://new.example")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    folder = tmp_path_factory.mktemp("effects")
    with raft_vault() as vault:
        accessors = fill(vault)
        file = vault.save_snapshot(folder / "vault.snap")
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            Holdfast(running)("migrate vault-snapshot", str(file), stdin="\n".join(vault.keys[:2]))
            cluster.write("sys/import/activate")
            eventually(lambda: look_up(vault, accessors["periodic"])["ttl"] < 3597, "a renewal makes a difference")
            change(cluster, accessors)
            saved = SavedCluster.of(running, folder / "final.hfsnap")
        first = saved.run(vault)
        tokens = {name: look_up(vault, accessor) for name, accessor in accessors.items()}
        second = saved.run(vault, accepted=[UNCLEARED, "whole-periods"])
        yield SimpleNamespace(vault=vault, first=first, tokens=tokens, second=second, offline=saved.list_losses())


def test_quota_of_a_replaced_mount_still_applies(site: SimpleNamespace) -> None:
    assert site.vault.read("sys/quotas/rate-limit/replaced")["path"] == "auth/replaced/"


def test_quota_of_a_moved_mount_gives_way_to_its_copy(site: SimpleNamespace) -> None:
    assert sorted(site.vault.list("sys/quotas/rate-limit")) == ["old-moved-1", "replaced"]


@pytest.mark.parametrize("name", ["shortened", "removed", "added-later", *LOGIN_ROLES])
def test_changed_period_of_a_role_extends_no_token(site: SimpleNamespace, name: str) -> None:
    assert site.tokens[name]["ttl"] <= 3600


def test_period_of_a_deleted_role_extends_no_token(site: SimpleNamespace) -> None:
    assert "last_renewal" not in site.tokens["deleted"]


@pytest.mark.parametrize("name", ["added-later", *LOGIN_ROLES])
def test_token_whose_role_gained_a_period_is_listed(site: SimpleNamespace, name: str) -> None:
    for report in (site.offline, site.first):
        assert any(item.name == site.tokens[name]["accessor"] and "period" in item.reason for item in report.findings)


def test_whole_period_is_granted_only_if_accepted(site: SimpleNamespace) -> None:
    token = site.tokens["periodic"]
    assert "last_renewal" not in token
    assert "last_renewal" in look_up(site.vault, token["accessor"])


def test_value_that_vault_cannot_clear_is_a_case(site: SimpleNamespace) -> None:
    assert (site.first.unaccepted, site.second.exit_code) == ([UNCLEARED], 4), site.second.as_text()
    assert site.vault.read("pki/config/cluster") == {"path": "https://old.example", "aia_path": "https://new.example"}
