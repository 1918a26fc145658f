"""`holdfast operator raft snapshot repair` on real nodes, with PostgreSQL and an LDAP auth method."""

from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import running_cluster
from support.servers.postgres import postgres
from support.servers.slapd import BASE, MANAGER, PASSWORDS, slapd

pytestmark = pytest.mark.slow

REPAIR = "operator raft snapshot repair"
CREATION = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.exhaustive)])
def test_one_command_repairs_a_restore(nodes: int, tmp_path: Path) -> None:
    with postgres() as database, slapd(tmp_path) as directory, running_cluster(nodes) as running:
        holdfast = Holdfast(running)
        database.sql("CREATE ROLE engine SUPERUSER LOGIN PASSWORD 'first'; CREATE ROLE app LOGIN")
        holdfast("secrets enable database")
        config = database.config | {"username": "engine", "password": "first"}
        holdfast("write database/config/db", *(f"{name}={value}" for name, value in config.items()))
        holdfast("write database/roles/web db_name=db", f"creation_statements={CREATION}")
        holdfast("write database/static-roles/app db_name=db username=app rotation_period=720h")
        holdfast("auth enable ldap")
        account = f"binddn={MANAGER}", f"bindpass={PASSWORDS['manager']}"
        holdfast(f"write auth/ldap/config url={directory.plain} userdn={BASE}", *account)
        holdfast(f"operator raft snapshot save {tmp_path}/night")
        for path in ("database/rotate-root/db", "database/rotate-role/app", "auth/ldap/config/rotate-root"):
            holdfast(f"write -force {path}")
        user = holdfast.json("read database/creds/web")["data"]["username"]

        assert REPAIR in holdfast(f"operator raft snapshot restore -yes {tmp_path}/night")
        database.sql("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'engine'")
        assert user in holdfast("operator attention")
        assert "-yes" in holdfast.run(REPAIR).err
        assert len(holdfast.json(f"{REPAIR} -dry-run")["findings"]) == 4
        assert len(holdfast.json(f"{REPAIR} -yes -prefix=database/creds", code=2)["remaining"]) == 1
        warnings = holdfast.run(f"{REPAIR} -yes -prefix=database/creds").err
        assert warnings.count("its revocation failed") == 1
        assert "holdfast lease revoke -prefix -force database/creds/web/" in warnings
        assert user in database.users()

        assert [one["action"] for one in holdfast.json(f"{REPAIR} -yes", code=2)["remaining"]] == ["revoke"]
        assert holdfast.json(f"{REPAIR} -yes -prefix=/")["remaining"] == []
        assert user not in database.users()
        database.connect("app", holdfast.json("read database/static-creds/app")["data"]["password"]).close()
        holdfast("write -force auth/ldap/config/rotate-root")
        assert "Nothing" in holdfast("operator attention")
        assert "Nothing" in holdfast(f"{REPAIR} -yes")


def test_keys_change_and_affect_the_exit_code_only_with_their_flags(tmp_path: Path) -> None:
    with running_cluster(1) as running:
        holdfast = Holdfast(running)
        holdfast("secrets enable transit")
        holdfast("write -force transit/keys/orders")
        token = holdfast.json("token create")["auth"]["client_token"]
        holdfast(f"operator raft snapshot save {tmp_path}/night")
        holdfast(f"token revoke {token}")
        for path in ("orders/rotate", "wanted", "unwanted"):
            holdfast(f"write -force transit/keys/{path}")
        ciphertext = holdfast.json("write transit/encrypt/orders plaintext=aGk=")["data"]["ciphertext"]
        assert "auth/token/accessors/" in holdfast(f"operator raft snapshot restore -dry-run {tmp_path}/night")
        assert "wanted" in holdfast("list transit/keys")
        assert "stay in effect: 1." in holdfast(f"operator raft snapshot restore -yes {tmp_path}/night")
        holdfast(f"operator raft snapshot restore -yes -revive {tmp_path}/night")
        holdfast(f"token lookup {token}")
        holdfast("write -force transit/keys/orders/rotate")

        assert "transit/keys/wanted" in holdfast(f"{REPAIR} -yes")
        assert len(holdfast.json(f"{REPAIR} -yes -dismiss")["differences"]) == 4
        holdfast(f"{REPAIR} -yes -keep-restored -prefix=transit/keys/unwanted")
        (remaining,) = holdfast.json(f"{REPAIR} -yes -adopt-keys -retire-revived", code=2)["differences"]
        holdfast(f"{REPAIR} -yes -recover-as=later -prefix={remaining['path']}")
        holdfast("write transit/versions/later/2 enabled=true")
        assert "aGk=" in holdfast(f"write transit/decrypt/later ciphertext={ciphertext}")
        assert "unwanted" not in holdfast("list transit/keys")
        assert "Nothing" in holdfast(f"{REPAIR} -yes")
