"""A secret that fails stops no other of `holdfast agent` and `holdfast run`, and the agent reports it."""

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests
from support.processes.running import Running, eventually, own_cluster
from support.servers.postgres import Postgres, postgres

from holdfast.client.agent.secrets import Secrets
from holdfast.client.local import free_ports
from holdfast.client.sync import Client

pytestmark = pytest.mark.slow

running = own_cluster(1)

CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""


@pytest.fixture(scope="module")
def database() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


def prepare(admin: Client, database: Postgres, mount: str) -> str:
    """Create the roles `failing` and `healthy`, each with its own connection. Return a token that can read them."""
    admin.logical.write(f"sys/mounts/{mount}", {"type": "database"})
    for name, ttl in (("failing", "4s"), ("healthy", "5s")):
        admin.logical.write(f"{mount}/config/{name}", database.config)
        admin.logical.write(
            f"{mount}/roles/{name}", {"db_name": name, "creation_statements": [CREATE], "default_ttl": ttl}
        )
    admin.kv.put("app", {"value": "old"})
    admin.logical.write("sys/policies/acl/app", {"policy": 'path "*" { capabilities = ["read"] }'})
    return admin.logical.write("auth/token/create", {"policies": ["app"]}).auth["client_token"]


@contextlib.contextmanager
def started(running: Running, token: str, home: Path, *arguments: str) -> Iterator[None]:
    environment = {
        "HOME": str(home),
        "PATH": os.environ["PATH"],
        "HOLDFAST_ADDR": running.cluster.addresses[0],
        "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
        "HOLDFAST_TOKEN": token,
    }
    command = [str(Path(sys.executable).with_name("holdfast")), *arguments]
    with subprocess.Popen(command, env=environment, cwd=home) as process:
        try:
            yield
        finally:
            process.terminate()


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
        token = prepare(admin, database, mount)
        stack.enter_context(started(running, token, tmp_path, *arguments_of(program, mount, tmp_path)))
        eventually((tmp_path / "login").exists, "the login is written")
        url = database.url.replace(str(database.port), str(silent.getsockname()[1]))
        admin.logical.write(
            f"{mount}/config/failing", {**database.config, "connection_url": url, "verify_connection": False}
        )
        expirations = set()

        def is_extended_repeatedly() -> bool:
            """A replacement counts too, because a slow machine can miss a renewal."""
            query = "SELECT max(rolvaliduntil) FROM pg_roles WHERE rolname LIKE '%healthy%'"
            expirations.update(expiration for (expiration,) in database.sql(query) if expiration)
            return len(expirations) > 3

        eventually(is_extended_repeatedly, "the healthy login outlives the other's lease", every_s=0.5)
        if program == "agent":
            admin.kv.put("app", {"value": "new"})
            eventually(lambda: (tmp_path / "value").read_text() == "new", "the KV change is written")
        admin.logical.write(f"{mount}/config/failing", database.config)


def test_renewal_at_an_unreachable_database_is_retried(running: Running, database: Postgres) -> None:
    now_s = 0.0
    with running.client() as admin, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        prepare(admin, database, "outage")
        role = {"db_name": "failing", "creation_statements": [CREATE], "default_ttl": "1h"}
        admin.logical.write("outage/roles/failing", role)
        clocks = {"clock": lambda: now_s, "wall_clock": lambda: now_s}
        secrets = Secrets(admin, **clocks, news=lambda: None, interval_s=300, renew_at=0.9)
        login = secrets.secret("outage/creds/failing")["Data"]
        secrets.end(all_filled=True)
        url = database.url.replace(str(database.port), str(closed.getsockname()[1]))
        admin.logical.write(
            "outage/config/failing", {**database.config, "connection_url": url, "verify_connection": False}
        )
        now_s = 2500
        assert secrets.renew() == []
        assert secrets.failure().remaining_s > 1000
        admin.logical.write("outage/config/failing", database.config)
        now_s = 2600
        assert (secrets.renew(), secrets.failure()) == ([], None)
        assert secrets.secret("outage/creds/failing")["Data"] == login


def test_deleted_and_denied_secrets_are_reported(running: Running, tmp_path: Path) -> None:
    names = ("deleted", "denied", "healthy")
    (port,) = free_ports(1)
    value = '{{ (secret "secret/%s").Data.data.value }}'
    templates = [{"destination": name, "contents": value % name + value % "healthy"} for name in names]
    listener = {"type": "tcp", "address": f"127.0.0.1:{port}", "tls_disable": True, "role": "metrics_only"}
    listener["agent_api"] = {"enable_health": True}
    (tmp_path / "agent.json").write_text(json.dumps({"template": templates, "listener": [listener]}))
    policy = 'path "secret/*" { capabilities = ["read"] }'

    def get(path: str) -> requests.Response:
        return requests.get(f"http://127.0.0.1:{port}/agent/v1/{path}", timeout=60)

    with running.client() as admin:
        for name in names:
            admin.kv.put(name, {"value": "1"})
        admin.logical.write("sys/policies/acl/files", {"policy": policy})
        token = admin.logical.write("auth/token/create", {"policies": ["files"]}).auth["client_token"]
        with started(running, token, tmp_path, "agent", "-config=agent.json"):
            eventually(lambda: (tmp_path / "healthy").exists() and get("health").ok, "all templates are current")
            admin.kv.delete("deleted")
            policy += '\npath "secret/data/denied" { capabilities = ["deny"] }'
            admin.logical.write("sys/policies/acl/files", {"policy": policy})
            states = ["failed", "failed", "current"]
            health = {"current": False, "login": "current", "templates": states}
            eventually(lambda: get("health").json() == health, "both faults are reported")
            admin.kv.put("healthy", {"value": "2"})
            eventually(lambda: (tmp_path / "healthy").read_text() == "22", "the watch continues")
            assert [(tmp_path / name).read_text() for name in names[:2]] == ["11", "11"]
            assert get("health").status_code == 503
            metrics = get("metrics?format=prometheus").text
    assert 'holdfast_agent_template_current{template="1"} 0' in metrics
    assert "holdfast_agent_login_current 1" in metrics
    assert not any(name in metrics for name in names)
