"""The client of Quarkus's Vault extension reads what it reads from Vault, apart from the exceptions on the page."""

from collections.abc import Callable
from typing import Any

import pytest
from support.programs.workstation import Workstation
from support.servers.postgres import CREATION, Postgres, postgres
from support.servers.vault_server import vault_server

UNSUPPORTED = {"plugins.listDatabase/0"}


def populate(write: Callable[..., Any], database: Postgres, static_user: str) -> None:
    """Create one object of each kind, named `app`, with few parameters: unset ones are the hardest to decode."""
    for engine in ("transit", "pki", "totp", "database", "rabbitmq"):
        write(f"sys/mounts/{engine}", type=engine)
    for method in ("userpass", "approle", "kubernetes"):
        write(f"sys/auth/{method}", type=method)
    write("sys/mounts/app", type="kv")
    write("sys/auth/app", type="userpass")
    write("sys/policies/acl/app", policy='path "*" { capabilities = ["read", "list", "sudo"] }')
    write("auth/userpass/users/app", password="password", token_policies="app")
    write("auth/approle/role/app", token_policies="app")
    write("auth/approle/role/app/secret-id")
    write("auth/kubernetes/config", kubernetes_host="https://127.0.0.1:1", disable_local_ca_jwt=True)
    write("auth/kubernetes/role/app", bound_service_account_names="app", bound_service_account_namespaces="app")
    write("auth/token/roles/app")
    for name in ("app", "app/nested"):
        write(f"app/{name}", password="correct-horse")
        write(f"secret/data/{name}", data={"password": "correct-horse"})
    write("transit/keys/app")
    write("totp/keys/app", generate=True, issuer="shop", account_name="ada")
    write("pki/root/generate/internal", common_name="Root", key_type="ec", issuer_name="app", key_name="app")
    write("pki/roles/app")
    write("rabbitmq/roles/app", tags="management")
    database.sql(f"CREATE ROLE {static_user} LOGIN")
    write("database/config/app", **database.config)
    write("database/roles/app", db_name="app", creation_statements=[CREATION])
    write("database/static-roles/static", db_name="app", username=static_user, rotation_period="24h")


@pytest.mark.both_modes
def test_read_methods_succeed_as_with_vault(workstation: Workstation) -> None:
    with postgres() as database, vault_server() as vault:
        populate(workstation.api.write, database, "ours")
        populate(lambda path, **data: vault.client.write_data(path, data=data), database, "theirs")
        output = workstation.run_java("quarkus", "Reads", workstation.url, vault.address)
    outcomes: dict[str, dict[str, str]] = {workstation.url: {}, vault.address: {}}
    for line in output.splitlines():
        address, call, outcome = line.split("\t")
        outcomes[address][call] = outcome
    ours = outcomes[workstation.url]
    assert ours["password"] == "correct-horse"
    expected = [call for call, outcome in outcomes[vault.address].items() if outcome == "ok"]
    assert len(expected) >= 60
    failures = {call: ours[call] for call in expected if ours[call] != "ok"}
    assert failures.keys() == UNSUPPORTED, "\n".join(map(str, failures.items()))
