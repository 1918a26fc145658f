"""A database that is down or hangs stops no other template, lease or token of `holdfast agent` and `holdfast run`."""

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.running import Running, eventually, own_cluster
from support.servers.postgres import Postgres, postgres

from holdfast.client.sync import Client

pytestmark = pytest.mark.slow

running = own_cluster(1)

CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
TTL = "15s"


@pytest.fixture(scope="module")
def database() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


def prepare(admin: Client, database: Postgres, mount: str) -> str:
    """Create the roles `failing` and `healthy`, each with its own connection. Return a token that must be renewed."""
    admin.logical.write(f"sys/mounts/{mount}", {"type": "database"})
    for name, ttl in (("failing", "10s"), ("healthy", TTL)):
        admin.logical.write(f"{mount}/config/{name}", database.config)
        admin.logical.write(
            f"{mount}/roles/{name}", {"db_name": name, "creation_statements": [CREATE], "default_ttl": ttl}
        )
    admin.kv.put("app", {"value": "old"})
    admin.logical.write("sys/policies/acl/app", {"policy": 'path "*" { capabilities = ["read"] }'})
    return admin.logical.write("auth/token/create", {"policies": ["app"], "period": "20s"}).auth["client_token"]


def arguments_of(program: str, mount: str, home: Path) -> list[str]:
    """Return a command line that writes the healthy role's username and password to the file `login`."""
    if program == "run":
        secrets = [f"-env=OTHER={mount}/creds/failing#username", f"-secret={mount}/creds/healthy"]
        script = 'echo "$USERNAME $PASSWORD" > new; mv new login; exec sleep 600'
        return ["run", "-on-change=restart", *secrets, "--", "sh", "-c", script]
    contents = {
        "other": f'{{{{ (secret "{mount}/creds/failing").Data.username }}}}',
        "login": f'{{{{ with secret "{mount}/creds/healthy" }}}}'
        "{{ .Data.username }} {{ .Data.password }}{{ end }}",
        "value": '{{ (secret "secret/app").Data.data.value }}',
    }
    templates = [{"destination": name, "contents": text} for name, text in contents.items()]
    (home / "agent.json").write_text(json.dumps({"template": templates}))
    return ["agent", "-config=agent.json"]


@pytest.mark.parametrize(
    ("program", "fault"),
    [
        ("agent", "hangs"),
        ("run", "hangs"),
        pytest.param("agent", "down", marks=pytest.mark.exhaustive),
        pytest.param("run", "down", marks=pytest.mark.exhaustive),
    ],
)
def test_other_secrets_stay_current(
    running: Running, database: Postgres, tmp_path: Path, program: str, fault: str
) -> None:
    mount = f"{program}-{fault}"
    with running.client() as admin, socket.socket() as silent, contextlib.ExitStack() as stack:
        silent.bind(("127.0.0.1", 0))
        if fault == "hangs":
            silent.listen()
        environment = {
            "HOME": str(tmp_path),
            "PATH": os.environ["PATH"],
            "HOLDFAST_ADDR": running.cluster.addresses[0],
            "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
            "HOLDFAST_TOKEN": prepare(admin, database, mount),
        }
        command = [str(Path(sys.executable).with_name("holdfast")), *arguments_of(program, mount, tmp_path)]
        stack.callback(stack.enter_context(subprocess.Popen(command, env=environment, cwd=tmp_path)).terminate)
        eventually((tmp_path / "login").exists, "the login is written")
        user, password = (tmp_path / "login").read_text().split()
        url = database.url.replace(str(database.port), str(silent.getsockname()[1]))
        admin.logical.write(
            f"{mount}/config/failing", {**database.config, "connection_url": url, "verify_connection": False}
        )
        expirations = set()

        def is_renewed_twice() -> bool:
            query = "SELECT rolvaliduntil FROM pg_roles WHERE rolname = current_user"
            expirations.update(database.sql(query, user=user, password=password))
            return len(expirations) > 2

        eventually(is_renewed_twice, "the login outlives its first TTL and the token's", every_s=0.5)
        if program == "agent":
            admin.kv.put("app", {"value": "new"})
            eventually(lambda: (tmp_path / "value").read_text() == "new", "the KV change is written")
        admin.logical.write(f"{mount}/config/failing", database.config)
