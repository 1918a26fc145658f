"""Programs without renewal code query PostgreSQL through `client.lease` and `holdfast run -method`."""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, own_cluster
from support.servers.postgres import Postgres, postgres

from holdfast.client import AppRole, AsyncClient, Client, LocalError
from holdfast.client.local_errors import ApprovalRequired

pytestmark = pytest.mark.slow

running = own_cluster(3)

CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
POLICY = 'path "database/creds/*" { capabilities = ["read"] }\npath "secret/data/app" { capabilities = ["read"] }'
REVOKING = 'path "sys/leases/revoke/database/creds/*" { capabilities = ["update"] }'
MAX_TTL_S = 18


@pytest.fixture(scope="module")
def database() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


@pytest.fixture(scope="module")
def admin(running: Running, database: Postgres) -> Iterator[Client]:
    with running.client() as client:
        client.logical.write("sys/mounts/database", {"type": "database"})
        client.logical.write("database/config/shop", database.config)
        for name, ttl_s, max_ttl_s in (("long", 3600, 3600), ("short", 3, 4), ("shop", 15, 3600)):
            role = {"db_name": "shop", "creation_statements": [CREATE], "default_ttl": ttl_s, "max_ttl": max_ttl_s}
            client.logical.write(f"database/roles/{name}", role)
        client.logical.write("sys/policies/acl/app", {"policy": POLICY})
        client.logical.write("sys/policies/acl/revoking", {"policy": REVOKING})
        client.logical.write("sys/auth/approle", {"type": "approle"})
        client.kv.put("app", {"key": "old"})
        yield client


def create_role(admin: Client, name: str, *policies: str, ttl_s: int = 3600) -> tuple[str, str]:
    """Return the role ID and a secret ID of a new role."""
    role = f"auth/approle/role/{name}"
    admin.logical.write(role, {"token_policies": ["app", *policies], "token_ttl": ttl_s, "token_max_ttl": ttl_s})
    role_id = admin.logical.read(f"{role}/role-id").data["role_id"]
    return role_id, admin.logical.write(f"{role}/secret-id").data["secret_id"]


def variables_of(running: Running, home: Path) -> dict[str, str]:
    return {
        "HOME": str(home),
        "PATH": os.environ["PATH"],
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
    }


@contextlib.contextmanager
def started(command: list[str], environment: dict[str, str], home: Path) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, env=environment, cwd=home) as process:
        try:
            yield process
        finally:
            process.terminate()


def run_command(*arguments: str) -> list[str]:
    return [str(Path(sys.executable).with_name("holdfast")), "run", *arguments]


def replace_token(client: Client | AsyncClient) -> None:
    """Make the client log in again, as at the maximum TTL, while its token stays valid."""
    keeper = client._state.keeper
    keeper._own.input.value = None
    keeper._own.input.refresh()
    keeper._wake()


def test_old_lease_is_revoked_only_after_a_callback_returns(
    running: Running, admin: Client, database: Postgres, caplog: pytest.LogCaptureFixture
) -> None:
    successors: list[dict[str, Any]] = []
    may_return = threading.Event()

    def on_change(data: dict[str, Any]) -> None:
        successors.append(data)
        if len(successors) == 1:
            raise ValueError(data["password"])
        may_return.wait(60)

    with Client(running.config(), auth=AppRole(*create_role(admin, "callback", "revoking"))) as client:
        with client.lease("database/creds/long", on_change=on_change) as lease:
            first = lease.data["username"]
            replace_token(client)
            eventually(lambda: len(successors) == 2, "a failed callback is repeated")
            assert successors == [lease.data] * 2
            assert {first, second := lease.data["username"]} <= database.users()
            may_return.set()
            eventually(lambda: first not in database.users(), "the old lease is revoked")
            assert second in database.users()
        assert second not in database.users()
    assert "on_change raised ValueError" in caplog.text
    assert successors[0]["password"] not in caplog.text
    with pytest.raises(RuntimeError, match="only inside"):
        _ = lease.data


def test_hanging_callback_delays_neither_successors_nor_the_end(
    running: Running, admin: Client, database: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.client.renewal.lease.CALLBACK_WAIT_S", 0.1)
    calls, users, may_return = list[object](), set[str](), threading.Event()
    with admin.lease("database/creds/short", on_change=lambda data: (calls.append(data), may_return.wait(90))) as lease:
        eventually(lambda: users.add(lease.data["username"]) or len(users) == 3, "two successors", every_s=0.1)
    assert len(calls) == 1
    eventually(lambda: users.isdisjoint(database.users()), "all leases have ended")
    may_return.set()


def test_async_lease_ends_with_only_the_default_policy(running: Running, admin: Client, database: Postgres) -> None:
    async def main() -> set[str]:
        successors = asyncio.Queue[dict[str, Any]]()
        async with AsyncClient(running.config(), auth=AppRole(*create_role(admin, "async"))) as client:
            with pytest.raises(LocalError, match="no lease"):
                await client.lease("secret/data/app").__aenter__()
            async with client.lease("database/creds/long", on_change=successors.put) as lease, asyncio.timeout(60):
                first = lease.data["username"]
                replace_token(client)
                return {first, (await successors.get())["username"]}

    users = asyncio.run(main())
    eventually(lambda: users.isdisjoint(database.users()), "both leases have ended")


def test_idle_client_notices_that_its_token_was_revoked(
    running: Running, admin: Client, database: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.client.renewal.token_keeper.PROBE_S", 0.1)
    monkeypatch.setattr("holdfast.client.renewal.token_keeper.CLOCK_CHECK_S", 0.1)
    successors: list[dict[str, Any]] = []
    with (
        Client(running.config(), auth=AppRole(*create_role(admin, "idle"))) as client,
        client.lease("database/creds/long", on_change=successors.append),
    ):
        admin.logical.write("auth/token/revoke", {"token": client.token})
        eventually(lambda: successors, "the lease has a successor, long before its renewal")
        assert successors[0]["username"] in database.users()


def test_lease_that_needs_approval_says_so(running: Running, admin: Client) -> None:
    group = 'control_group = { factor "oncall" { identity { group_names = ["oncall"] approvals = 1 } } }'
    policy = f'path "database/creds/long" {{ capabilities = ["read"] {group} }}'
    admin.logical.write("sys/policies/acl/held", {"policy": policy})
    with Client(running.config(), auth=AppRole(*create_role(admin, "held", "held"))) as client:
        lease = client.lease("database/creds/long")
        with pytest.raises(ApprovalRequired), lease:
            pass


FORKING = """
import os, signal
from holdfast.client import Client

with Client() as client, client.lease("database/creds/long") as lease:
    inherited = lease.data
    if child := os.fork():
        assert os.wait()[1] == 0
        print(inherited["username"], flush=True)
        input()
    else:
        signal.alarm(60)
        print(lease.data["username"], flush=True)
"""


def test_forked_child_has_its_own_lease(running: Running, admin: Client, database: Postgres, tmp_path: Path) -> None:
    environment = variables_of(running, tmp_path) | {"HOLDFAST_TOKEN": admin.token}
    command = [sys.executable, "-c", FORKING]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as parent:
        of_child, of_parent = (parent.stdout.readline().strip() for _ in range(2))
        assert database.users() & {of_child, of_parent} == {of_parent}
        parent.communicate("\n")
    assert (parent.returncode, of_child != of_parent) == (0, True)


def test_program_gets_no_credentials_of_the_login(running: Running, admin: Client, tmp_path: Path) -> None:
    role_id, secret_id = create_role(admin, "private")
    (tmp_path / "secret-id").write_text(f"{secret_id}\n")
    environment = variables_of(running, tmp_path) | {"ROLE_ID": role_id, "SECRET_ID": secret_id}
    login = "-method=approle", "-path=approle", f"role_id={role_id}", "secret_id=@secret-id"
    command = run_command(*login, "-secret=secret/app", "--", "env", "OWN=1")
    output = subprocess.check_output(command, env=environment, cwd=tmp_path, text=True, timeout=60)
    assert {"KEY=old", "OWN=1"} <= set(output.splitlines())
    assert not any(credential in output for credential in (role_id, secret_id, "TOKEN"))
    assert not (tmp_path / ".holdfast-token").exists()


@pytest.mark.parametrize(("source", "descriptor"), [("@/dev/fd/7", 7), ("-", 0)])
def test_program_inherits_no_descriptor_of_a_credential(
    running: Running, admin: Client, tmp_path: Path, source: str, descriptor: int
) -> None:
    _, secret_id = create_role(admin, name := f"descriptor-{descriptor}")
    admin.logical.write(f"auth/approle/role/{name}/role-id", {"role_id": name})
    (tmp_path / "secret-id").write_text(secret_id)
    program = "sh", "-c", f"cat /dev/fd/{descriptor}; echo $KEY $APP"
    command = run_command("-method=approle", f"role_id={name}", f"secret_id={source}", "-secret=secret/app", "--")
    shell = ["sh", "-c", f'exec "$@" {descriptor}<secret-id', "sh", *command, *program]
    environment = variables_of(running, tmp_path) | {"APP": name}
    assert subprocess.check_output(shell, env=environment, cwd=tmp_path, text=True, timeout=60) == f"old {name}\n"


def test_login_with_a_lease_needs_a_choice_of_on_change(
    running: Running, admin: Client, database: Postgres, tmp_path: Path
) -> None:
    role_id, secret_id = create_role(admin, "undecided")
    line = f"run -method=approle role_id={role_id} secret_id={secret_id} -secret=database/creds/long"
    before = database.users()
    assert "add -on-change=restart" in Holdfast(running)(f"{line} -- /no/such/program", code=1)
    eventually(lambda: database.users() <= before, "the unused lease has ended")
    command = run_command(*line.split()[1:], "-on-change=ignore", "--", "true")
    subprocess.run(command, env=variables_of(running, tmp_path), check=True, timeout=60)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("-method=approle -- true", "needs role_id="),
        ("-method=approle role=web -- true", "accepts only role_id, secret_id"),
        ("-method=approle role_id=web", "no program"),
        ("-method=approle role_id=web secret_id=wrong -- true", "secret ID is invalid"),
        ("-method=userpass username=ada password=wrong -- true", "no auth method is enabled"),
        ("-method=cert -- true", "requires a client certificate"),
        ("-path=approle -- true", "Add -method"),
        ("-splay=5s -- true", "Add -on-change"),
    ],
)
@pytest.mark.usefixtures("admin")
def test_unusable_login_starts_no_program(running: Running, arguments: str, message: str) -> None:
    ended = Holdfast(running).run(f"run -secret=secret/app {arguments.replace('true', '/no/such/program')}")
    assert ended.code != 0
    assert message in ended.err


QUERY = """
import json, os, sys, time
import psycopg

def query(login):
    try:
        with psycopg.connect(host="127.0.0.1", port=sys.argv[1], dbname="postgres", **login) as connection:
            outcome = connection.execute("SELECT current_user").fetchone()[0]
    except psycopg.Error:
        outcome = None
    with open(sys.argv[2], "a") as log:
        log.write(json.dumps(outcome) + "\\n")
"""

SERVICE = f"""{QUERY}
import threading
from holdfast.client import AppRole, Client

lock, login = threading.Lock(), {{}}

def use(data):
    with lock:
        login.update(user=data["username"], password=data["password"])

with Client(auth=AppRole(*sys.argv[3:])) as client, client.lease("database/creds/shop", on_change=use) as lease:
    use(lease.data)
    while True:
        with lock:
            query(login)
        time.sleep(0.5)
"""

PROGRAM = f"""{QUERY}
while True:
    query({{"user": os.environ["USERNAME"], "password": os.environ["PASSWORD"]}})
    time.sleep(0.5)
"""


@pytest.mark.timeout(600)
def test_no_query_fails_through_maximum_ttls_and_a_leader_kill(
    running: Running, admin: Client, database: Postgres, tmp_path: Path
) -> None:
    role_id, secret_id = create_role(admin, "shop", "revoking", ttl_s=MAX_TTL_S)
    logs = [tmp_path / "service", tmp_path / "program"]
    port = str(database.port)
    service = [sys.executable, "-c", SERVICE, port, "service", role_id, secret_id]
    login = "-method=approle", f"role_id={role_id}", f"secret_id={secret_id}"
    flags = "-secret=database/creds/shop", "-on-change=restart", "-splay=1h"
    program = run_command(*login, *flags, "--", sys.executable, "-c", PROGRAM, port, "program")

    def outcomes(log: Path) -> list[str | None]:
        """Return the user of each query, or None if it failed."""
        return [json.loads(line) for line in log.read_text().split("\n")[:-1]] if log.exists() else []

    def await_new_users(count: int) -> None:
        known = [set(outcomes(log)) | {None} for log in logs]
        for log, users in zip(logs, known, strict=True):
            eventually(lambda log=log, users=users: len(set(outcomes(log)) - users) >= count, f"{log.name}", 120)

    environment = variables_of(running, tmp_path)
    with started(service, environment, tmp_path), started(program, environment, tmp_path):
        await_new_users(1)
        began_s = time.monotonic()
        await_new_users(1)
        running.cluster.wait_serving().kill()
        await_new_users(2)
        time.sleep(max(0.0, began_s + 3 * MAX_TTL_S - time.monotonic()))
        assert [outcomes(log).count(None) for log in logs] == [0, 0]

        # A revocation may fail queries, but only until the successor arrives.
        admin.logical.write("sys/leases/revoke-prefix/auth/approle/login")
        await_new_users(1)
        for log in logs:
            eventually(lambda log=log: outcomes(log)[-3:].count(None) == 0, f"{log.name} has recovered")
