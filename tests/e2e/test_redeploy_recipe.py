"""Runs docs/recipes/redeploy-after-a-rotation.md as a team member. PostgreSQL judges the application's password."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psycopg
import pytest
import requests
from support.manual.administrator import log_in
from support.manual.logins import log_in_reader, log_in_with
from support.manual.page_shell import PageShell
from support.manual.recipes import Recipe
from support.manual.values import PASSWORD
from support.processes.running import Running, configured, eventually, own_cluster, reset_cluster
from support.servers.postgres import postgres

from holdfast.client.local import free_ports
from holdfast.server.certificates.pki import create_ca, issue_node

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.vault_mode(True), pytest.mark.requires("jq")]

running = own_cluster(1, configured(strict_rules=True))

DEPLOY = """#!/bin/sh
echo attempt >> attempts
test ! -e broken || exit 1
exec holdfast run -env=PGPASSWORD=database/static-creds/shop#password -- sh -c 'printenv PGPASSWORD >> deployed'
"""


def create_shell(running: Running, home: Path, token: str) -> PageShell:
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(home),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": token,
    }
    return PageShell(home, "", environment)


def create_hook_files(home: Path) -> None:
    create_ca(home, "hook")
    files = issue_node(home, "hook", ["localhost"])
    (home / "hook-ca.pem").write_text((home / "ca.crt").read_text())
    (home / "hook.pem").write_text(files.cert_file.read_text() + files.key_file.read_text())
    (home / "deploy.sh").write_text(DEPLOY)
    (home / "deploy.sh").chmod(0o755)
    (home / "deployed").touch()
    (home / "attempts").touch()


@contextmanager
def run_hook(source: str, shell: PageShell, port: int) -> Iterator[None]:
    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([sys.executable, "-c", source], cwd=shell.home, env=shell.environment) as process:
        try:
            eventually(is_listening, "the hook listens")
            yield
        finally:
            process.kill()


def test_application_gets_each_new_password(running: Running, tmp_path: Path) -> None:
    reset_cluster(running)
    (port,) = free_ports(1)
    create_hook_files(tmp_path)

    def wait_for_lines(name: str, count: int) -> list[str]:
        eventually(lambda: len((tmp_path / name).read_text().splitlines()) >= count, f"{count} lines in {name}")
        return (tmp_path / name).read_text().splitlines()

    with ExitStack() as stack:
        database = stack.enter_context(postgres(tls=True))
        administrator = create_shell(running, tmp_path, log_in(running))
        setup = Recipe("rotate-a-database-password", administrator)
        setup.replacements = {"db.example.com:5432": f"127.0.0.1:{database.port}"}
        database.sql("CREATE ROLE shop LOGIN PASSWORD 'old-password'")
        database.sql(setup.block("CREATE ROLE"))
        database.sql(f"ALTER ROLE holdfast PASSWORD $text${PASSWORD}$text$")
        (tmp_path / "postgres-ca.pem").write_text(database.certificates.read("ca.crt"))
        setup.run("static-roles", stdin=PASSWORD)
        administrator.run(f"holdfast notification allow -host=localhost:{port} -network=127.0.0.1/32")

        member = create_shell(running, tmp_path, log_in_reader(running, "recipes/redeploy-after-a-rotation"))
        recipe = Recipe("redeploy-after-a-rotation", member)
        recipe.replacements = {"deploy.example.com": "localhost", "0.0.0.0": "127.0.0.1", "8443": str(port)}
        recipe.replacements[" -type="] = " -receiver-ca=hook-ca.pem -type="
        assert '"sudo"' not in recipe.block("capabilities")
        recipe.run("notification write", "notification write")  # a repetition keeps the secret usable
        policy = {"shop": 'path "database/static-creds/shop" { capabilities = ["read"] }'}
        application = create_shell(running, tmp_path, log_in_with(running, "shop", policy))
        stack.enter_context(run_hook(recipe.block("class Hook"), application, port))
        with pytest.raises(requests.ConnectionError):
            requests.post(f"https://localhost:{port}/", json={}, verify=str(tmp_path / "hook-ca.pem"), timeout=60)
        recipe.run("notification test")
        (first,) = wait_for_lines("deployed", 1)
        database.connect("shop", first).close()
        assert not recipe.unused

        (tmp_path / "broken").touch()
        member.run("holdfast write -f database/rotate-role/shop")
        wait_for_lines("attempts", 2)
        with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
            database.connect("shop", first)
        (tmp_path / "broken").unlink()
        _, second = wait_for_lines("deployed", 2)
        database.connect("shop", second).close()
