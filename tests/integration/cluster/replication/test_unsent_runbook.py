"""The last steps of docs/operations/failover.md as an operator types them, on real nodes and with PostgreSQL."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from support.manual.administrator import log_in
from support.manual.runbooks import Terminal, block
from support.processes.running import Running, eventually, running_cluster
from support.servers.postgres import Postgres, postgres

from holdfast.client import errors
from holdfast.client.replication import DR, change, promote

pytestmark = pytest.mark.slow

UNSENT = "london operator replication unsent"
PASSWORD = "a password of some length"


def write(running: Running, path: str, /, **data: object) -> Any:
    with running.client() as client:
        return client.logical.write(path, data).data


def delete(running: Running, path: str) -> None:
    with running.client() as client:
        client.logical.delete(path)


def status(running: Running) -> dict[str, Any]:
    with running.cluster.client() as client:
        return client.logical.read(f"{DR}/status").data


def configure(london: Running, database: Postgres) -> None:
    database.sql("CREATE ROLE app LOGIN; CREATE ROLE shop LOGIN PASSWORD 'first'")
    write(london, "sys/mounts/database", type="database")
    write(london, "database/config/db", **database.config)
    write(london, "database/roles/web", db_name="db", creation_statements='CREATE ROLE "{{name}}"')
    write(london, "database/static-roles/app", db_name="db", username="app", rotation_period="720h")
    write(london, "secret/data/shop/db", data={"username": "shop", "password": "first"})
    write(london, "sys/auth/people", type="userpass")
    for name in ("ann", "bob", "cleo"):
        write(london, f"auth/people/users/{name}", password=PASSWORD)
    write(london, "sys/notifications/config", allowed_hosts=["127.0.0.1:1"], allowed_networks=["127.0.0.1/32"])
    for name in ("vendor", "chat"):
        write(london, f"sys/notifications/subscriptions/{name}", url="https://127.0.0.1:1/", paused=True)


def fail_over(london: Running, paris: Running, database: Postgres) -> None:
    """While paris is down, london rotates passwords, deletes bob and a subscription, and edits cleo."""
    write(london, f"{DR}/primary/enable")
    with paris.client() as client:
        change(
            client, "secondary/enable", {"token": write(london, f"{DR}/primary/secondary-token", id="paris")["token"]}
        )
    eventually(lambda: status(paris)["whole"], "paris can be promoted")
    paris.cluster.nodes[0].kill()
    write(london, "database/rotate-role/app")
    database.sql("ALTER ROLE shop PASSWORD 'second'")
    write(london, "secret/data/shop/db", data={"username": "shop", "password": "second"})
    delete(london, "auth/people/users/bob")
    delete(london, "sys/notifications/subscriptions/vendor")
    write(london, "auth/people/users/cleo", token_policies="later")
    london.cluster.nodes[0].kill()
    paris.token = london.token
    paris.restart(paris.cluster.nodes)
    with paris.client() as client:
        promote(client, paris.shares)
    eventually(lambda: delete(paris, "auth/people/users/cleo") is None, "paris serves")
    london.restart(london.cluster.nodes)
    eventually(lambda: status(london)["mode"] == "secondary" and status(london)["whole"], "london follows")


def test_operator_forces_single_rows_and_tests_the_passwords(tmp_path: Path) -> None:
    with postgres() as database, running_cluster(1) as london, running_cluster(1) as paris:
        token = log_in(london)
        configure(london, database)
        fail_over(london, paris, database)
        terminal = Terminal(tmp_path)
        for name, running in (("london", london), ("paris", paris)):
            terminal.add(name, running, running.cluster.nodes[0], token)
        test_passwords = f"export PGHOST=127.0.0.1 PGPORT={database.port} PGDATABASE=postgres\n" + block("passwords")
        assert "authentication failed" in terminal.run(test_passwords, code=2)

        assert "Changes re-applied: 0." in terminal.run(block("unsent-apply"), code=2)
        listed = terminal.run(block("unsent-list"))
        ids = dict(re.findall(r"^(\S+) .*:\d\dZ +([0-9a-f]{12}) +conflict", listed, re.MULTILINE))
        wanted = ["auth/people/users/bob", "sys/notifications/subscriptions/vendor", "database/static-roles/app"]
        assert list(ids) == [*wanted[:2], "auth/people/users/cleo", wanted[2], "secret/shop/db"]
        assert re.search(r'token_policies +\["later"\]', terminal.run(f"{UNSENT} read auth/people/users/cleo"))
        assert "pass -yes" in terminal.run(f"{UNSENT} apply -force auth/people", code=1)
        with pytest.raises(errors.InvalidArgument, match="selects 2 changes"):
            write(london, f"{DR}/unsent", path="auth/people", force=True)
        assert "re-applied: 1." in terminal.run(f"{UNSENT} apply -force sys/notifications", code=2)
        chosen = f"ID={ids[wanted[0]]} WANTED={ids[wanted[0]]},{ids[wanted[2]]} UNWANTED=auth/people\n"
        assert "Changes re-applied: 2." in terminal.run(chosen + block("unsent-force"), code=2)
        assert "No change remains." in terminal.run(chosen + block("unsent-skip"))
        terminal.run(test_passwords)

        remaining = json.loads(terminal.run(f"{UNSENT} list -format=json"))["data"]["changes"]
        assert [(row["path"], row["status"]) for row in remaining] == [("auth/people/users/cleo", "skipped")]
        assert "-id is empty" in terminal.run(f"{UNSENT} apply -id=", code=1)
        with pytest.raises(errors.InvalidArgument, match="is empty"):
            write(london, f"{DR}/unsent", id="")
        with paris.client() as client:
            assert client.logical.list("auth/people/users").data["keys"] == ["ann"]
            assert client.logical.list("sys/notifications/subscriptions").data["keys"] == ["chat"]
