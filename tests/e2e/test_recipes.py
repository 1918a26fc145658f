"""Runs every block of docs/recipes as printed, with the page's login on a node in Vault mode, and checks the result."""

import contextlib
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import psycopg
import pytest
import requests
import yaml
from dotenv import dotenv_values
from support.fakes.github_runner import JobLog
from support.fakes.issuer import Issuer, issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority
from support.manual.administrator import expire_login, log_in
from support.manual.logins import TEAM, as_root, log_in_reader
from support.manual.page_shell import PageShell
from support.manual.recipes import RECIPES, Recipe
from support.manual.values import KEY, PASSWORD
from support.processes.running import Running, configured, eventually, own_cluster, reset_cluster
from support.pytest_plugins.prerequisites import ROOT, require
from support.servers.oidc_provider import CLIENT_SECRET, followed, oidc_provider
from support.servers.postgres import postgres

from holdfast.client import Client, errors
from holdfast.client.local import free_ports

pytestmark = [pytest.mark.slow, pytest.mark.vault_mode(True), pytest.mark.requires("curl", "jq")]

SECRET = "secret/data/shop/db"
TESTED_ELSEWHERE = {
    "docker": "tests/pods",
    "keep-a-ca-key-in-an-hsm": "tests/e2e",
    "leave-holdfast": "tests/e2e",
    "redeploy-after-a-rotation": "tests/e2e",
    "send-audit-logs": "tests/e2e",
}
"""The recipes that need another environment, with the directory of their tests."""

running = own_cluster(1, configured(strict_rules=True))


def page(name: str) -> pytest.MarkDecorator:
    """Give a test the recipe of this page. The test fails unless it runs every block."""
    return pytest.mark.parametrize("recipe", [name], indirect=True)


@pytest.fixture
def root(running: Running) -> Iterator[Client]:
    reset_cluster(running)
    with running.client() as client:
        own = client.logical.read("auth/token/lookup-self").data["accessor"]
        for accessor in set(client.logical.list("auth/token/accessors").data["keys"]) - {own}:
            client.logical.write("auth/token/revoke-accessor", {"accessor": accessor})
        yield client


@pytest.fixture
def recipe(request: pytest.FixtureRequest, running: Running, root: Client, tmp_path: Path) -> Iterator[Recipe]:
    address = running.cluster.nodes[0].api_address
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": log_in_reader(running, f"recipes/{request.param}"),
        "CURL_CA_BUNDLE": str(running.cluster.ca_file),
    }
    recipe = Recipe(request.param, PageShell(tmp_path, f"https://{address}", environment))
    yield recipe
    assert not recipe.unused, "these blocks did not run"


def write_program(file: Path, script: str) -> None:
    file.write_text(f"#!/bin/sh\n{script}\n")
    file.chmod(0o755)


def add_user(root: Client, name: str = "ann", policies: str = "reader") -> None:
    """Also store SECRET, and the policy "reader" for it."""
    if "userpass/" not in root.logical.read("sys/auth").data:
        root.logical.write("sys/auth/userpass", {"type": "userpass"})
        root.logical.write("sys/policies/acl/reader", {"policy": f'path "{SECRET}" {{ capabilities = ["read"] }}'})
        root.kv.put("shop/db", {"password": "first"})
    root.logical.write(f"auth/userpass/users/{name}", {"password": PASSWORD, "token_policies": policies})


def log_in_user(root: Client, name: str = "ann", password: str = PASSWORD) -> Mapping[str, Any]:
    return root.logical.write(f"auth/userpass/login/{name}", {"password": password}).auth


def status(running: Running, token: str, path: str = SECRET, method: str = "GET", body: object = None) -> int:
    """Return the HTTP status of a request with a token."""
    url = f"https://{running.cluster.nodes[0].api_address}/v1/{path}"
    options = {"headers": {"X-Vault-Token": token}, "verify": str(running.cluster.ca_file), "json": body}
    return requests.request(method, url, timeout=60, **options).status_code


def enable_audit(root: Client, directory: Path) -> None:
    root.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": str(directory / "audit.log")}})


def stored_token(recipe: Recipe) -> str:
    return (recipe.shell.home / ".holdfast-token").read_text().strip()


def test_every_recipe_is_tested_listed_and_short() -> None:
    tested = set(re.findall(r'(?m)^@page\("(.+)"\)$', Path(__file__).read_text()))
    pages = {file.stem for file in RECIPES.glob("*.md")} - {"README"}
    assert pages - TESTED_ELSEWHERE.keys() == tested
    for name in pages - tested:
        assert any(f"{name}.md" in file.read_text() for file in (ROOT / TESTED_ELSEWHERE[name]).rglob("*.py")), name
    assert pages == set(re.findall(r"\]\(([\w-]+)\.md\)", (RECIPES / "README.md").read_text()))
    for name in pages - {"docker"}:
        lines = (RECIPES / f"{name}.md").read_text().splitlines()
        assert len(lines) <= 50, f"{name}: a recipe is under a page long"
        assert "```sh" in lines[:5], f"{name}: the command comes first"


@page("rotate-a-database-password")
@pytest.mark.requires("psql")
def test_static_role_replaces_the_password_in_postgresql(recipe: Recipe, root: Client) -> None:
    with postgres(tls=True) as server:
        server.sql("CREATE ROLE shop LOGIN PASSWORD 'old-password'")
        server.sql(recipe.block("CREATE ROLE"))
        server.sql(f"ALTER ROLE holdfast PASSWORD $text${PASSWORD}$text$")
        (recipe.shell.home / "postgres-ca.pem").write_text(server.certificates.read("ca.crt"))
        recipe.replacements["db.example.com:5432"] = f"127.0.0.1:{server.port}"
        recipe.replacements["-h db.example.com"] = f"-h 127.0.0.1 -p {server.port}"
        first = re.findall(r"(?m)^password +(\S+)", recipe.run("static-roles", stdin=PASSWORD))[0]
        assert "shop" in recipe.run("psql").split()
        with server.connect("shop", first) as session:
            recipe.run("rotate-role", "rotate-root")
            session.execute("SELECT 1")
        for user, password in (("shop", "old-password"), ("shop", first), ("holdfast", PASSWORD)):
            with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
                server.connect(user, password)
        root.logical.write("database/rotate-role/shop")
        server.connect("shop", root.logical.read("database/static-creds/shop").data["password"]).close()
        root.logical.delete("sys/mounts/database")


def sign(platform: Issuer, claims: Mapping[str, str]) -> str:
    now = int(time.time())
    return platform.token(iss=platform.url, iat=now, nbf=now, exp=now + 300, **claims)


def prepare_deployment(recipe: Recipe, root: Client) -> Path:
    """Return the file in which the deployment records its secret."""
    root.kv.put("shop/deploy", {"api_key": KEY})
    write_program(recipe.shell.home / "deploy.sh", 'printf %s "$API_KEY" > deployed')
    return recipe.shell.home / "deployed"


@page("github-actions")
def test_github_workflow_reads_the_secret_only_for_a_push_to_main(recipe: Recipe, root: Client) -> None:
    deployed = prepare_deployment(recipe, root)
    workflow = recipe.block("runs-on")
    subprocess.run([require("actionlint"), "-"], input=workflow, text=True, check=True)
    job = yaml.safe_load(workflow)["jobs"]["deploy"]
    assert job["permissions"]["id-token"] == "write"
    script = job["steps"][-1]["run"]
    push = {"repository": "acme/shop", "repository_id": "123456", "ref": "refs/heads/main", "event_name": "push"}
    other: dict[str, str] = {}

    def issue(request: ReceivedRequest) -> tuple[int, bytes]:
        assert request.headers["Authorization"] == "Bearer request-token"
        (audience,) = parse_qs(urlsplit(request.path).query)["audience"]
        return 200, json.dumps({"value": sign(github, {"aud": audience} | push | other)}).encode()

    with issuer() as github, stub_http_server(issue) as runner:
        recipe.replacements["https://token.actions.githubusercontent.com"] = github.url
        recipe.run("auth enable")
        recipe.shell.environment = job["env"] | {
            "PATH": os.environ["PATH"],
            "CURL_CA_BUNDLE": recipe.shell.environment["CURL_CA_BUNDLE"],
            "ACTIONS_ID_TOKEN_REQUEST_URL": f"{runner}/?api-version=2.0",
            "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "request-token",
        }
        wrong = {"repository_id": "7", "ref": "refs/tags/main", "event_name": "pull_request_target", "aud": "other"}
        for claim, value in wrong.items():
            other = {claim: value}
            recipe.shell.run("bash -eo pipefail || exit 9", stdin=script, exit_code=9)
            assert not deployed.exists()
        other = {}
        for value in (KEY, PASSWORD):
            root.kv.put("shop/deploy", {"api_key": value})
            log = JobLog()
            assert log.write(recipe.shell.run(f"exec 2>&1\n{script}")) == []
            assert deployed.read_bytes() == value.encode()
            assert {line.strip() for line in log.write(value)} <= {"***", ""}, "a later step prints the secret"


@page("gitlab-ci")
def test_gitlab_job_reads_the_secret_only_on_the_protected_branch(recipe: Recipe, root: Client) -> None:
    deployed = prepare_deployment(recipe, root)
    job = yaml.safe_load(recipe.block("id_tokens"))["deploy"]
    ((variable, requested),) = job["id_tokens"].items()
    (script,) = job["script"]
    main = {"project_id": "123456", "project_path": "acme/shop", "ref": "main", "ref_type": "branch"}
    main |= {"ref_protected": "true", "pipeline_source": "push"} | requested
    with issuer() as gitlab:
        recipe.replacements["https://gitlab.com"] = gitlab.url
        recipe.run("auth enable")
        del recipe.shell.environment["HOLDFAST_TOKEN"]
        recipe.shell.environment |= job["variables"]
        wrong = {"project_id": "7", "ref": "topic", "ref_type": "tag", "ref_protected": "false", "aud": "other"}
        wrong["pipeline_source"] = "merge_request_event"
        for claim, value in wrong.items():
            recipe.shell.environment[variable] = sign(gitlab, main | {claim: value})
            recipe.shell.run("bash || exit 9", stdin=script, exit_code=9)
            assert not deployed.exists()
        recipe.shell.environment[variable] = sign(gitlab, main)
        assert recipe.shell.run(f"exec 2>&1\n{script}") == ""
    assert deployed.read_bytes() == KEY.encode()


@page("single-sign-on")
def test_single_sign_on_grants_the_group_policy_until_removal(recipe: Recipe, root: Client, running: Running) -> None:
    home = recipe.shell.home
    add_user(root)
    enable_audit(root, home)
    root.logical.write("sys/policies/acl/team-shop", {"policy": TEAM["team-shop"]})
    write_program(home / "browser", 'printf %s "$1" > opening && mv opening opened')
    recipe.shell.environment["BROWSER"] = str(home / "browser")
    (port,) = free_ports(1)
    recipe.replacements["-method=oidc"] = f"-method=oidc port={port}"
    with oidc_provider() as provider, ThreadPoolExecutor(1) as background:
        recipe.replacements["https://login.example.com"] = provider
        recipe.run("auth enable", "group-alias", stdin=CLIENT_SECRET)
        login = background.submit(recipe.run, "holdfast login")
        eventually((home / "opened").exists, "the browser opens")
        result = followed((home / "opened").read_text(), "ann", f"http://localhost:{port}/oidc/callback")
        requests.get(f"http://127.0.0.1:{port}/oidc/callback", result, timeout=60).raise_for_status()
        login.result()
    token = stored_token(recipe)
    assert status(running, token) == 200
    accessor = root.logical.write("auth/token/lookup", {"token": token}).data["accessor"]
    removal = Recipe("remove-a-user", recipe.shell)
    removal.replacements["ann@example.com"] = "ann"
    output = removal.run("-dry-run", exit_code=2)  # her unused password remains
    assert (accessor in output, "auth/userpass/users/ann" in output) == (True, True)
    assert status(running, token) == 403
    recipe.shell.run("holdfast delete auth/userpass/users/ann && holdfast person remove ann")
    assert accessor not in root.logical.list("auth/token/accessors").data["keys"]


@page("add-a-user")
@pytest.mark.exhaustive
def test_added_user_logs_in_and_recovers_from_a_lockout(recipe: Recipe, root: Client) -> None:
    recipe.run("auth enable", stdin=PASSWORD)
    recipe.run_at_prompt("holdfast login", PASSWORD)
    assert "team-shop" in root.logical.write("auth/token/lookup", {"token": stored_token(recipe)}).data["policies"]
    for password in [*["forgotten"] * 5, PASSWORD]:
        with pytest.raises((errors.Unauthenticated, errors.PermissionDenied)):
            log_in_user(root, password=password)
    recipe.run("unlock", stdin="battery-staple")
    assert "ann" in recipe.run("holdfast list").split()
    assert "team-billing" in log_in_user(root, password="battery-staple")["policies"]


@page("remove-a-user")
def test_removed_user_keeps_no_token_and_no_database_user(recipe: Recipe, root: Client, running: Running) -> None:
    enable_audit(root, recipe.shell.home)
    add_user(root, policies="admin")
    add_user(root, "anna")
    colleague = log_in_user(root, "anna")["client_token"]
    session = log_in_user(root, "ANN")["client_token"]
    with postgres() as server, running.client(token=session) as ann:
        root.logical.write("sys/mounts/database", {"type": "database"})
        root.logical.write("database/config/shop", server.config)
        statement = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""
        root.logical.write("database/roles/shop", {"db_name": "shop", "creation_statements": statement})
        ann.logical.read("database/creds/shop")
        assert server.users()
        ann.kv.get("shop/db")
        child, batch, orphan = (
            ann.logical.write("auth/token/create", options).auth
            for options in ({"ttl": "1h"}, {"type": "batch"}, {"no_parent": True})
        )
        tokens = [session, *(token["client_token"] for token in (child, batch, orphan))]
        assert {status(running, token) for token in tokens} == {200}
        entity = root.logical.write("auth/token/lookup", {"token": session}).data["entity_id"]
        root.logical.write(f"identity/entity/id/{entity}", {"metadata": {"email": "ann@example.com"}})
        output = recipe.run("-dry-run", exit_code=2)
        assert not server.users()
        assert orphan["accessor"] in output
        assert [status(running, token) for token in tokens] == [403, 403, 403, 200]
        recipe.run_at_prompt("-revoke-created", "yes", prompt="to continue: ")
        root.logical.delete("sys/mounts/database")
    assert SECRET in output
    assert "Orphan batch tokens" not in output
    assert {status(running, token) for token in tokens} == {403}
    assert status(running, "", "auth/userpass/login/ann", "POST", {"password": PASSWORD}) in (400, 403)
    assert status(running, colleague) == 200


@page("remove-a-user")
@pytest.mark.exhaustive
def test_removal_ends_batch_tokens_and_what_orphans_created(recipe: Recipe, root: Client, running: Running) -> None:
    def create(parent: str, **options: object) -> Mapping[str, Any]:
        with running.client(token=parent) as client:
            return client.logical.write("auth/token/create", options).auth

    enable_audit(root, recipe.shell.home)
    add_user(root, policies="admin")
    session = log_in_user(root)["client_token"]
    root.logical.write("auth/userpass/users/ann", {"token_type": "batch"})
    batch_login = log_in_user(root)["client_token"]
    root.logical.write("auth/token/roles/keys", {"orphan": True})
    unrelated = create(running.token, no_parent=True, policies=["reader"])["client_token"]
    wrap = "holdfast write -wrap-ttl=1m -field=wrapping_token auth/token/create-orphan ttl=1h"
    wrapped = recipe.shell.run(f"HOLDFAST_TOKEN={session} {wrap}").strip()
    first = root.logical.write("sys/wrapping/unwrap", {"token": wrapped}).auth["client_token"]
    second = create(first, no_parent=True)
    batches = [create(one, no_parent=True, type="batch")["client_token"] for one in (session, second["client_token"])]
    with running.client(token=second["client_token"]) as client:
        key = client.logical.write("auth/token/access-key/keys").data
        client.kv.put("shop/only-by-an-orphan", {"a": "b"})
    root.logical.write("sys/namespaces/team")
    with running.client(token=session) as client:
        nested = client.logical.write("team/auth/token/create-orphan", {"policies": ["default"]}).auth
    root.logical.write("auth/token/revoke", {"token": first})  # the others must not depend on it to be found
    assert {status(running, token) for token in (batch_login, second["client_token"], *batches)} == {200}

    recipe.replacements["ann@example.com"] = "ann"
    output = recipe.run("-dry-run", exit_code=2)
    assert "batch-tokens" in output
    assert all(created["accessor"] in output for created in (second, key, nested))
    (analyze,) = re.findall(r"`(holdfast token analyze .*?)`", (RECIPES / "remove-a-user.md").read_text())
    activity = recipe.shell.run(analyze.replace("ACCESSOR", second["accessor"]))
    assert "secret/data/shop/only-by-an-orphan" in activity
    assert "auth/token/create" in activity
    recipe.run("-revoke-created")
    assert key["accessor"] not in root.logical.list("auth/token/accessors").data["keys"]
    assert status(running, nested["client_token"], "team/auth/token/lookup-self") == 403
    assert {status(running, token) for token in (batch_login, second["client_token"], *batches)} == {403}
    assert status(running, unrelated) == 200


def create_root_token(root: Client) -> Mapping[str, Any]:
    """Return a root token that a recipe may revoke."""
    return root.logical.write("auth/token/create", {"no_parent": True, "policies": ["root"]}).auth


@page("create-an-administrator")
@pytest.mark.exhaustive
def test_administrator_replaces_the_root_token(recipe: Recipe, root: Client, running: Running) -> None:
    initial = create_root_token(root)["client_token"]
    with running.client(token=initial) as creator:
        application = creator.logical.write("auth/token/create", {"policies": "default"}).auth["client_token"]
    recipe.shell.environment["HOLDFAST_TOKEN"] = initial
    with as_root("recipes/create-an-administrator", initial):
        recipe.run("policy write", stdin=PASSWORD)
        assert "admin" in recipe.run_at_prompt("unset", PASSWORD).split()
    del recipe.shell.environment["HOLDFAST_TOKEN"]
    recipe.run_at_prompt("token revoke", initial)
    assert status(running, initial, "sys/audit") == 403
    assert status(running, application, "auth/token/lookup-self") == 200
    assert status(running, stored_token(recipe), "sys/audit") == 200


@page("team-access")
@pytest.mark.exhaustive
def test_team_reaches_only_its_folder(recipe: Recipe, root: Client, running: Running) -> None:
    add_user(root)
    add_user(root, "bob", "shop-readers")
    root.kv.put("shopping/db", {"password": "other"})
    assert "auth/userpass/users/ann" in recipe.run("team-shop", "shop-readers", "who-can")
    for name, write_status in (("ann", 200), ("bob", 403)):
        token = log_in_user(root, name)["client_token"]
        assert status(running, token) == 200
        assert status(running, token, "secret/metadata/shop", "LIST") == 200
        assert status(running, token, "secret/metadata", "LIST") == write_status
        assert status(running, token, SECRET, "POST", {"data": {"password": "new"}}) == write_status
        assert status(running, token, "secret/data/shopping/db") == 403
        assert status(running, token, "secret/metadata/shop/db", "DELETE") == 403


@page("private-folder")
@pytest.mark.exhaustive
def test_user_reaches_only_their_own_folder(recipe: Recipe, root: Client, running: Running) -> None:
    add_user(root)
    add_user(root, "anna", "personal,team-shop")
    root.logical.write("sys/policies/acl/team-shop", {"policy": TEAM["team-shop"]})
    recipe.run("policy write")
    ann, anna = (log_in_user(root, name)["client_token"] for name in ("ANN", "anna"))
    recipe.shell.environment["HOLDFAST_TOKEN"] = ann
    assert "github" in recipe.run("kv put").split()
    assert [status(running, token, "secret/data/users/ann/github") for token in (ann, anna)] == [200, 403]
    assert status(running, anna, "secret/data/users/anna/github", "POST", {"data": {}}) == 200
    assert status(running, anna) == 200
    assert status(running, ann, "secret/data/users/anna/github") == 403
    assert status(running, ann, "secret/metadata/users", "LIST") == 403


@page("generate-a-password")
@pytest.mark.exhaustive
def test_generated_password_follows_its_policy(recipe: Recipe, root: Client) -> None:
    recipe.run("policies/password")
    password = root.kv.get("shop/admin").data["password"]
    assert re.fullmatch(r"(?=.*[a-z])(?=.*[A-Z])(?=.*\d)(?=.*[-_.!])[\w.!-]{24}", password)
    assert len(bytes.fromhex(recipe.run("tools/random"))) == 32


@contextlib.contextmanager
def run_in_background(shell: PageShell, command: str) -> Iterator[None]:
    with subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=shell.home, env=shell.environment) as process:
        try:
            yield
        finally:
            process.terminate()


@page("renew-a-certificate")
@pytest.mark.exhaustive
def test_nginx_presents_each_renewed_certificate(recipe: Recipe, running: Running) -> None:
    shell = recipe.shell
    home = shell.home
    (port,) = free_ports(1)
    Recipe("issue-a-tls-certificate", shell).run("secrets enable")
    recipe.run("policy write")
    del shell.environment["HOLDFAST_TOKEN"]
    recipe.replacements |= {"/etc/holdfast-agent": str(home), "/etc/nginx": str(home), "ttl=720h": "ttl=20s"}
    (home / "ca.crt").write_text(running.cluster.ca_file.read_text())
    (home / "agent.hcl").write_text(recipe.block("auto_auth"))
    paths = "".join(f"{kind}_temp_path {home};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    server = f"listen 127.0.0.1:{port} ssl; ssl_certificate www.pem; ssl_certificate_key www.pem;"
    (home / "nginx.conf").write_text(
        f"daemon off; pid nginx.pid; events {{}} http {{ access_log off; {paths} server {{ {server} }} }}"
    )
    write_program(home / "nginx", f'exec {require("nginx")} -e stderr -p {home} -c nginx.conf "$@"')
    shell.environment["PATH"] = f"{home}:{shell.environment['PATH']}"
    context = ssl.create_default_context(cafile=home / "example-ca.crt")
    serial_numbers = set()

    def has_presented_two() -> bool:
        with (
            contextlib.suppress(OSError),
            context.wrap_socket(socket.socket(), server_hostname="www.example.com") as tls,
        ):
            tls.connect(("127.0.0.1", port))
            serial_numbers.add(tls.getpeercert()["serialNumber"])
        return len(serial_numbers) > 1

    with run_in_background(shell, recipe.block("holdfast agent")):
        eventually((home / "www.pem").exists, "the agent writes the certificate")
        with run_in_background(shell, "nginx"):
            eventually(has_presented_two, "nginx presents a renewed certificate", 120, every_s=0.5)
    assert (home / "www.pem").stat().st_mode & 0o777 == 0o600


@page("environment-variables")
def test_application_gets_variables_and_restarts_on_a_change(recipe: Recipe, root: Client) -> None:
    home = recipe.shell.home
    key = re.sub("[$`\r]", "", PASSWORD + KEY)  # readers of .env files disagree on these, and the commands say so
    (home / ".env").write_text(f"API_KEY='two words'\nport=80\nKEY={json.dumps(key)}\n")
    write_program(home / "app", 'echo "$API_KEY,$PORT,$STRIPE_KEY"; printf %s "$KEY" >> received')
    assert recipe.run("@.env", "STRIPE_KEY", "-export").splitlines()[-2:] == ["two words,80,", ",,two words"]
    assert (home / "received").read_bytes() == key.encode()
    assert dotenv_values(home / "exported.env") == dotenv_values(home / ".env")
    assert (home / "exported.env").stat().st_mode & 0o777 == 0o600
    write_program(home / "app", 'echo "$API_KEY"; [ "$API_KEY" = changed ] || { touch started; exec sleep 200; }')
    with ThreadPoolExecutor(1) as background:
        application = background.submit(recipe.run, "-on-change")
        eventually((home / "started").exists, "the application starts")
        root.kv.put("shop/env", {"API_KEY": "changed"})
        assert application.result() == "two words\nchanged\n"


@page("environments")
@pytest.mark.exhaustive
def test_environments_are_layered_compared_promoted_and_checked(recipe: Recipe) -> None:
    write_program(recipe.shell.home / "app", 'echo "$LOG_LEVEL,$DB_HOST"')
    (recipe.shell.home / ".env.example").write_text("DB_HOST=\nNEW_CHECKOUT=off\n")
    assert recipe.run("holdfast run").endswith("info,prod-db\n")
    assert "~ DB_HOST\n- NEW_CHECKOUT\n" in recipe.run("kv diff", exit_code=1)
    assert "prod lacks NEW_CHECKOUT" in recipe.run("kv check", exit_code=1)
    assert "prod has every variable" in recipe.run("kv promote", "kv check")


@page("who-read-a-secret")
@pytest.mark.exhaustive
def test_audit_search_names_only_the_reader(recipe: Recipe, root: Client, running: Running) -> None:
    add_user(root)
    add_user(root, "bob", "default")
    recipe.replacements["/var/log/holdfast"] = str(recipe.shell.home)
    recipe.run("audit enable")
    assert [status(running, log_in_user(root, name)["client_token"]) for name in ("ann", "bob")] == [200, 403]
    assert re.findall(r"userpass-\w+", recipe.run("audit search")) == ["userpass-ann"]
    assert "Created By" in recipe.run("metadata get")
    assert re.findall(r"auth/userpass/users/(\w+)", recipe.run("who-can")) == ["ann"]


@page("lost-root-token")
def test_unseal_keys_replace_a_lost_root_token(recipe: Recipe, root: Client, running: Running) -> None:
    lost = create_root_token(root)
    del recipe.shell.environment["HOLDFAST_TOKEN"]
    (otp,) = re.findall(r"(?m)^OTP +(\S+)$", recipe.run("-init"))
    shown = [recipe.run_at_prompt("generate-root\n", key) for key in running.shares[:3]]
    (recipe.replacements["ENCODED"],) = re.findall(r"Encoded Token: (\S+)", shown[-1])
    with as_root("recipes/lost-root-token", recipe.run_at_prompt("-decode", otp).split()[-1]) as token:
        recipe.shell.environment["HOLDFAST_TOKEN"] = token
        assert re.search(rf"{lost['accessor']}\) +allowed +root", recipe.run("who-can"))
        recipe.replacements["ACCESSOR"] = lost["accessor"]
        recipe.run("token revoke")
    assert status(running, lost["client_token"], "sys/audit") == 403


@page("permission-denied")
@pytest.mark.exhaustive
def test_printed_policy_resolves_a_denial(recipe: Recipe, root: Client, running: Running) -> None:
    add_user(root, policies="shop-db")
    login = log_in_user(root)
    assert status(running, login["client_token"]) == 403
    recipe.replacements["ACCESSOR"] = login["accessor"]
    assert re.search(r"Missing: .*shop-db", recipe.run("why-denied"))
    recipe.shell.run(f"export HOLDFAST_TOKEN={login['client_token']}\n{recipe.block('-output-policy')}")
    recipe.run("policy write")
    assert status(running, login["client_token"]) == 200


@page("undo-a-change")
@pytest.mark.exhaustive
def test_overwritten_and_deleted_secret_returns(recipe: Recipe, root: Client) -> None:
    for password in (KEY, "mistake"):
        root.kv.put("shop/db", {"password": password})
    recipe.run("rollback")
    root.logical.delete(SECRET)
    recipe.run("undelete")
    assert root.kv.get("shop/db").data == {"password": KEY}
    recipe.replacements["1h ago"] = recipe.shell.run("date -u +%Y-%m-%dT%H:%M:%S.%NZ").strip()
    root.kv.put("shop/db", {"password": "mistake"})
    recipe.run("-preview", "-recursive -at")
    assert root.kv.get("shop/db").data == {"password": KEY}


@page("list-all-secrets")
@pytest.mark.exhaustive
def test_secrets_are_listed_at_every_depth(recipe: Recipe, root: Client) -> None:
    stored = {"top": {"key": PASSWORD}, "shop/eu/db": {"key": KEY}}
    for path, data in stored.items():
        root.kv.put(path, data)
    listed = recipe.run("-recursive")
    assert all(path in listed for path in stored)
    found = recipe.run("kv search")
    assert [path for path in stored if path in found] == ["shop/eu/db"]
    recipe.run("kv export")
    assert json.loads((recipe.shell.home / "secrets.json").read_text()) == stored
    root.logical.delete("secret/data/top")
    assert recipe.run("-recursive") == listed


@page("store-a-file")
@pytest.mark.exhaustive
@pytest.mark.requires("openssl")
def test_stored_files_return_unchanged(recipe: Recipe) -> None:
    recipe.shell.run(
        "openssl req -x509 -newkey ed25519 -nodes -subj /CN=shop -keyout server.key -out server.crt\n"
        "openssl pkcs12 -export -in server.crt -inkey server.key -passout pass: -out keystore.p12"
    )
    with (recipe.shell.home / "server.key").open("a") as file:
        file.write(KEY)
    recipe.run("@server.crt", "-binary")
    recipe.shell.run("cmp server.key copy.key; cmp keystore.p12 copy.p12")


@page("share-a-secret-once")
@pytest.mark.exhaustive
def test_wrapped_secret_is_readable_once_without_an_account(recipe: Recipe, root: Client, running: Running) -> None:
    root.kv.put("shop/db", {"password": "stored-password"})
    wrapped = {
        PASSWORD: recipe.run("sys/wrapping/wrap", stdin=PASSWORD),
        "stored-password": re.findall(r"wrapping_token +(\S+)", recipe.run("kv get"))[0],
    }
    withdrawn = dict(re.findall(r"(?m)^(wrapping_\w+) +(\S+)", recipe.run("kv get")))
    recipe.shell.environment["HOLDFAST_TOKEN"] = log_in(running)
    recipe.shell.run(f"holdfast token revoke -accessor={withdrawn['wrapping_accessor']}")
    del recipe.shell.environment["HOLDFAST_TOKEN"]
    recipe.shell.run(f"holdfast unwrap {withdrawn['wrapping_token']}", exit_code=2)
    for password, token in wrapped.items():
        recipe.replacements["WRAPPING_TOKEN"] = token
        assert password in recipe.run("unwrap")
    error = recipe.shell.run(f"exec 2>&1\n{recipe.block('unwrap')}", exit_code=2)
    assert "Ask the sender" in error
    assert "login" not in error


@page("issue-a-tls-certificate")
@pytest.mark.exhaustive
@pytest.mark.requires("openssl")
def test_openssl_accepts_the_certificate_until_it_is_revoked(recipe: Recipe, root: Client) -> None:
    recipe.run("secrets enable", "pki/issue")
    assert (recipe.shell.home / "server.key").stat().st_mode & 0o777 == 0o600
    # An interactive shell continues after an error. Neither a second paste nor a failed renewal may replace anything.
    root.logical.delete("pki/roles/web")
    recipe.shell.run(f"set +e\n{recipe.block('secrets enable')}{recipe.block('pki/issue')}", exit_code=2)
    assert len(root.logical.list("pki/issuers").data["keys"]) == 1
    recipe.shell.run("cmp <(openssl pkey -in server.key -pubout) <(openssl x509 -in server.crt -noout -pubkey)")
    verify = (
        f"curl -fsS {recipe.shell.url}/v1/pki/crl/pem > crl.pem\n"
        "openssl verify -CAfile example-ca.crt -CRLfile crl.pem -crl_check -purpose sslserver"
        " -verify_hostname shop.example.com server.crt 2>&1"
    )
    recipe.shell.run(verify)
    recipe.run("pki/revoke")
    assert "certificate revoked" in recipe.shell.run(verify, exit_code=2)


@page("token-expiry")
@pytest.mark.exhaustive
def test_periodic_token_outlives_its_creator(recipe: Recipe, running: Running) -> None:
    (token,) = re.findall(r"(?m)^token +(\S+)", recipe.run("token create"))
    expire_login(running, recipe.shell.environment["HOLDFAST_TOKEN"])
    recipe.shell.environment["HOLDFAST_TOKEN"] = token
    assert re.search(rf"token_duration +{768 * 3600}\n", recipe.run("token renew"))
    assert re.search(r"orphan +true\n", recipe.run("token lookup"))


def create_approle(root: Client) -> dict[str, str]:
    """Return the credentials of a new role that may read SECRET."""
    add_user(root)
    root.logical.write("sys/auth/approle", {"type": "approle"})
    root.logical.write("auth/approle/role/shop", {"token_policies": "reader"})
    return {
        "role_id": root.logical.read("auth/approle/role/shop/role-id").data["role_id"],
        "secret_id": root.logical.write("auth/approle/role/shop/secret-id").data["secret_id"],
    }


@page("leaked-token")
@pytest.mark.exhaustive
def test_leaked_credentials_stop_working(recipe: Recipe, root: Client, running: Running) -> None:
    enable_audit(root, recipe.shell.home)
    credentials = create_approle(root)
    leaked, session = (log_in_user(root)["client_token"] for _ in range(2))
    application = root.logical.write("auth/approle/login", credentials).auth["client_token"]

    def statuses() -> list[int]:
        return [status(running, token) for token in (leaked, session, application)]

    assert statuses() == [200, 200, 200]
    recipe.run_at_prompt("-ask", leaked)
    assert statuses() == [403, 200, 200]
    (recipe.shell.home / "leaked-token.txt").write_text(leaked)
    assert SECRET in recipe.run("analyze")
    recipe.run("login/ann", "secret-id/destroy", stdin=credentials["secret_id"])
    assert statuses() == [403, 403, 403]
    assert status(running, "", "auth/approle/login", "POST", credentials) in (400, 403)


@page("curl")
@pytest.mark.exhaustive
def test_curl_writes_reads_lists_and_logs_in(recipe: Recipe, root: Client, running: Running) -> None:
    (recipe.shell.home / "login.json").write_text(json.dumps(create_approle(root)))
    *_, password, key, token = recipe.shell.run(
        recipe.block("print token") + recipe.block("login.json") + 'echo "$token"'
    ).splitlines()
    assert password.endswith("s3cr3t")
    assert key == "db"
    assert status(running, token) == 200
    assert json.loads(recipe.shell.run(recipe.run("-output-curl-string")))["data"]["data"] == {"password": "s3cr3t"}


@page("rotate-a-kv-secret")
@pytest.mark.exhaustive
def test_rotator_replaces_only_the_password(recipe: Recipe, root: Client) -> None:
    root.kv.put("shop/session", {"password": "old", "name": "session"})
    recipe.run("rotators")
    eventually(lambda: root.kv.get("shop/session").data["password"] != "old", "the password is rotated")
    recipe.run("holdfast delete")
    assert root.kv.get("shop/session").data["name"] == "session"


@page("sealed-node")
@pytest.mark.exhaustive
def test_sealed_node_gives_its_reason_and_unseals(recipe: Recipe, root: Client, running: Running) -> None:
    root.kv.put("shop/db", {"password": "first"})
    recipe.shell.run("holdfast operator seal")
    del recipe.shell.environment["HOLDFAST_TOKEN"]
    assert status(running, running.token) == 503
    assert re.search("Last Seal Reason +an operator sealed it", recipe.run("holdfast status", exit_code=2))
    for key in running.shares[:3]:
        recipe.run_at_prompt("unseal", key)
    eventually(lambda: status(running, running.token) == 200, "the node serves")


@page("back-up-and-restore")
def test_restore_returns_a_lost_secret_but_no_revoked_token(recipe: Recipe, root: Client, running: Running) -> None:
    add_user(root, policies="reader,backup")
    token = log_in_user(root)["client_token"]
    recipe.run("policy write")
    recipe.shell.run(f"export HOLDFAST_TOKEN={token}\n{recipe.block('snapshot save')}")
    root.logical.delete("secret/metadata/shop/db")
    root.logical.write("auth/token/revoke", {"token": token})
    recipe.run_at_prompt("snapshot restore", root.sys.seal_status().cluster_name, prompt="to continue: ")
    recipe.run_at_prompt("repair -dry-run", "yes", prompt="to continue: ")
    recipe.run("repair -yes")
    assert root.kv.get("shop/db").data == {"password": "first"}
    assert status(running, token) == 403


@page("review-access")
def test_review_lists_root_tokens_access_keys_and_missing_restrictions(recipe: Recipe, root: Client) -> None:
    write = root.logical.write
    add_user(root)
    log_in_user(root)
    expected = {
        root.logical.read("auth/token/lookup-self").data["accessor"]: "root",
        write("auth/token/create", {"ttl": "1h"}).auth["accessor"]: "root",
        write("auth/token/create", {"policies": "reader"}).auth["accessor"]: "token",
        write("auth/token/access-key", {"policies": "reader"}).data["accessor"]: "access key",
    }
    networks = {"token_bound_cidrs": "10.0.0.0/8"}
    assumed = {"credential_type": "assumed_role", "role_arns": "arn:aws:iam::111122223333:role/admin"}
    for path in ("auth/approle", "auth/cert", "auth/ldap", "mounts/aws", "mounts/ssh"):
        write(f"sys/{path}", {"type": path.partition("/")[2]})
    for path, data in {
        "auth/approle/role/open": networks,
        "auth/approle/role/closed": networks | {"secret_id_bound_cidrs": "10.0.0.0/8"},
        "auth/cert/certs/web": networks | {"certificate": Authority().pem, "allowed_dns_sans": "web"},
        "auth/token/roles/ci": {"allowed_policies": "reader"},
        "aws/roles/admin": assumed,
        "ssh/roles/ops": {"key_type": "ca", "allow_user_certificates": True},
        "ssh/roles/otp": {"key_type": "otp", "default_user": "app", "cidr_list": "10.0.0.0/8"},
    }.items():
        write(path, data)
    rows = [json.loads(line) for line in recipe.run("items() {", "lacks() {").splitlines() if line.startswith("{")]
    assert {row["accessor"]: row["kind"] for row in rows if "kind" in row} == expected
    lacks = {row["path"]: set(row["lacks"]) for row in rows if "lacks" in row}
    assert "auth/approle/role/closed" not in lacks
    assert lacks["auth/approle/role/open"] == {"secret_id_bound_cidrs"}
    assert lacks["auth/userpass/users/ann"] == {"token_bound_cidrs"}
    assert lacks["auth/cert/certs/web"] & {"allowed_common_names", "allowed_dns_sans"} == {"allowed_common_names"}
    assert lacks["auth/token/roles/ci"] & {"token_bound_cidrs", "allowed_policies"} == {"token_bound_cidrs"}
    assert lacks["aws/roles/admin"] == {"policy_arns", "iam_groups", "policy_document"}
    assert lacks["ssh/roles/otp"] == {"exclude_cidr_list"}
    assert lacks["ssh/roles/ops"] == {"allowed_critical_options"}
