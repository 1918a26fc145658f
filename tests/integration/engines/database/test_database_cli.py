"""The PostgreSQL commands from Vault's guides, run verbatim, including their host name."""

import os
from pathlib import Path
from typing import Any

import hvac
import pytest
from support.processes.command import Holdfast
from support.processes.running import running_cluster
from support.servers.postgres import postgres

CONFIG = r"""write database/config/postgresql \
    plugin_name=postgresql-database-plugin \
    connection_url="postgresql://{{username}}:{{password}}@postgres.company.com:5432/mydb?sslmode=require" \
    allowed_roles="readonly,readwrite" \
    username="vault-admin" \
    password="secure-password"
"""

ROLE = r"""write database/roles/readonly \
    db_name=postgresql \
    creation_statements="CREATE ROLE \"{{name}}\" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; \
        GRANT SELECT ON ALL TABLES IN SCHEMA public TO \"{{name}}\";" \
    default_ttl="1h" \
    max_ttl="24h"
"""


@pytest.mark.vault_mode(False)
def test_cli_configures_database_and_issues_credentials(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    address = f"127.77.{os.getpid() % 250}.{os.getpid() // 250 % 250 + 1}"  # unique to this run, so the port is free
    monkeypatch.setenv("PGHOSTADDR", address)  # the host name is never resolved
    with postgres(address, 5432, tls=True) as server, running_cluster(1) as running:
        server.sql("CREATE DATABASE mydb")
        holdfast = Holdfast(running, tmp_path)

        def typed(line: str) -> str:
            ended = holdfast.run(line.replace("\\\n", ""))  # as a shell does
            assert ended.code == 0, ended
            return ended.out

        typed("secrets enable database")
        typed(CONFIG)
        typed(ROLE)
        assert "secure-password" not in typed("read database/config/postgresql")
        assert "v-" in typed("read database/creds/readonly")
        [name] = server.users()
        typed("lease revoke -prefix -sync database/creds/readonly")
        assert name not in server.users()
        server.sql("CREATE ROLE app LOGIN")
        node = running.cluster.nodes[0]
        client = hvac.Client(f"https://{node.api_address}", running.token, verify=str(running.cluster.ca_file))
        hvacs_calls(client.secrets.database)


def hvacs_calls(database: Any) -> None:
    """Call hvac's database methods."""
    assert database.list_connections()["data"]["keys"] == ["postgresql"]
    database.reset_connection("postgresql")
    statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"]
    database.create_role("app", "postgresql", statements, default_ttl="5m", max_ttl="1h")
    assert database.read_role("app")["data"]["creation_statements"] == statements
    with pytest.raises(hvac.exceptions.InternalServerError, match="does not allow this role"):
        database.generate_credentials("app")
    database.configure("postgresql", plugin_name="postgresql-database-plugin", allowed_roles=["*"])
    assert database.generate_credentials("app")["lease_duration"] == 300
    database.create_static_role("app", "postgresql", "app", [], rotation_period="1h")
    first = database.get_static_credentials("app")["data"]["password"]
    database.rotate_static_role_credentials("app")
    assert database.get_static_credentials("app")["data"]["password"] != first
