"""A Spring Boot application imports its configuration with Spring Cloud Vault."""

import re

import pytest
from support.processes.running import eventually
from support.programs.workstation import Workstation
from support.servers.postgres import CREATION, postgres


@pytest.mark.both_modes
def test_application_gets_properties_and_a_database_login(workstation: Workstation) -> None:
    api = workstation.api
    api.write("secret/data/shop", data={"shop.password": "correct-horse"})
    api.write("sys/mounts/transit", type="transit")
    api.write("transit/keys/shop")
    api.write("sys/mounts/database", type="database")
    workstation.grant(
        {
            "secret/data/shop": "read",
            "secret/data/application": "read",
            "database/creds/shop": "read",
            "transit/encrypt/shop": "update",
            "transit/decrypt/shop": "update",
            "sys/leases/revoke": "update",
        }
    )
    workstation.use_approle()
    with postgres() as database:
        api.write("database/config/shop", **database.config)
        api.write("database/roles/shop", db_name="shop", creation_statements=[CREATION], default_ttl="1h")
        url = f"--spring.datasource.url=jdbc:postgresql://127.0.0.1:{database.port}/postgres"
        output = workstation.run_java("spring", "Shop", url)
        assert "decrypted correct-horse\n" in output
        assert re.search(r"connected as v-approle-shop-", output)
        eventually(lambda: not database.users(), "the shutdown revokes the database login")
