"""Runs docs/recipes/leave-holdfast.md as printed, on a cluster that has followed the pages of a user's first hour.

The new server, PostgreSQL and OpenSSL judge the result. To test OpenBao too, set HOLDFAST_TEST_BAO to its program.
"""

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
from support.fakes.issuer import Issuer, issuer
from support.manual.logins import as_root, log_in_reader
from support.manual.page_shell import PageShell
from support.manual.recipes import Recipe
from support.manual.values import KEY, PASSWORD
from support.processes.running import Running, configured, running_cluster
from support.processes.terminal import run_in_terminal
from support.pytest_plugins.prerequisites import require
from support.pytest_plugins.root_tokens import accepted_tokens
from support.servers.oidc_provider import CLIENT_SECRET, followed, oidc_provider
from support.servers.postgres import Postgres, postgres
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.auth.jwt.browser import COMMAND_URI

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.vault_mode(True), pytest.mark.requires("jq")]

BAO = os.environ.get("HOLDFAST_TEST_BAO", "")
REMOVED = "ann"
STAYING = "bob"
NEW_PASSWORD = "set-in-the-new-server"
PLAINTEXT = "b3JkZXIgNw=="
HIDDEN_FOLDER = "secret/metadata/shop/payroll/"
POLICIES = {
    "browser": f"""
        path "secret/metadata/shop/*" {{ capabilities = ["list"] }}
        path "{HIDDEN_FOLDER}*" {{ capabilities = ["deny"] }}""",
    "corrected": f"""
        path "secret/metadata/shop/*" {{ capabilities = ["list"] }}
        path "{HIDDEN_FOLDER}*" {{ capabilities = ["deny"] }}
        path "{HIDDEN_FOLDER}" {{ capabilities = ["deny"] }}""",
    "own-team": 'path "secret/data/{{identity.entity.metadata.team}}" { capabilities = ["read"] }',
}
"""Policies that grant more in Vault, and one with the recipe's correction."""
JOBS = {
    "github-actions": {
        "repository": "acme/shop",
        "repository_id": "123456",
        "ref": "refs/heads/main",
        "event_name": "push",
    },
    "gitlab-ci": {
        "project_id": "123456",
        "project_path": "acme/shop",
        "pipeline_source": "push",
        "ref": "main",
        "ref_type": "branch",
        "ref_protected": "true",
    },
}
"""The claims of a CI job, by its recipe."""
PLATFORMS = {"github-actions": "https://token.actions.githubusercontent.com", "gitlab-ci": "https://gitlab.com"}


@dataclass
class Team:
    """A team's cluster, and the systems that it uses."""

    running: Running
    holdfast: Api
    shell: PageShell
    database: Postgres
    provider: str
    platform: Issuer

    def open(self, page: str) -> Recipe:
        recipe = Recipe(page, self.shell)
        recipe.replacements |= dict.fromkeys(PLATFORMS.values(), self.platform.url)
        recipe.replacements |= {
            "https://login.example.com": self.provider,
            "postgresql://{{username}}:{{password}}@postgres.company.com:5432": (
                f"postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{self.database.port}"
            ),
            "vault-admin": "holdfast",  # the server's superuser has that name
        }
        return recipe


@dataclass(frozen=True)
class Application:
    """What an application got from Holdfast."""

    login: Mapping[str, str]
    ciphertext: str
    static_password: str


@dataclass
class Move:
    """The state after the recipe, and what it had to preserve."""

    team: Team
    target: RaftVault
    is_vault: bool
    preview: str
    report: str
    old_token: str
    old_user: Mapping[str, str]
    """A database user that Holdfast created."""
    users_before_revocation: set[str]
    application: Application


def log_in_with_browser(server: Api, name: str) -> Any:
    """Return the server's response to a single sign-on."""
    request = {"redirect_uri": COMMAND_URI}
    url = server.call("POST", "auth/oidc/oidc/auth_url", request, token="")["data"]["auth_url"]
    callback = followed(url, name)
    return server.request("GET", f"auth/oidc/oidc/callback?state={callback['state']}&code={callback['code']}", token="")


def set_up_people(team: Team) -> None:
    with as_root("recipes/create-an-administrator", team.running.token) as token:
        team.shell.environment["HOLDFAST_TOKEN"] = token
        team.open("create-an-administrator").run("policy write admin", stdin=PASSWORD)
    team.shell.environment["HOLDFAST_TOKEN"] = log_in_reader(team.running, "recipes/single-sign-on")
    team.open("single-sign-on").run("auth enable", "group-alias", stdin=CLIENT_SECRET)
    policy = team.open("team-access").block("policy write team-shop")
    team.shell.run(re.sub(r"holdfast write auth/userpass/.*\n", "", policy))  # the group replaces this command
    for page in JOBS:
        team.open(page).run("auth enable")
    for name in (REMOVED, STAYING):
        log_in_with_browser(team.holdfast, name).raise_for_status()
    removal = team.open("remove-a-user")
    removal.replacements |= {"remove ann@example.com": f"remove -yes {REMOVED}", "ann@example.com": REMOVED}
    removal.run("-dry-run")
    for name, text in POLICIES.items():
        team.holdfast.write(f"sys/policies/acl/{name}", policy=text)


def set_up_secrets(team: Team) -> None:
    for path, data in (
        ("shop/db", {"password": "first"}),
        ("shop/db", {"password": PASSWORD}),
        ("shop/deploy", {"api_key": KEY}),
        ("shop/payroll/june", {"total": "7"}),
    ):
        team.holdfast.write(f"secret/data/{path}", data=data)
    certificates = team.open("issue-a-tls-certificate")
    certificates.run("secrets enable", "pki/issue", "pki/revoke")
    (team.shell.home / "server.crt").rename(team.shell.home / "revoked.crt")

    page = team.open("../secrets-engines/database")
    team.database.sql("CREATE DATABASE mydb")
    with team.database.connect(database="mydb") as superuser:
        superuser.execute("CREATE TABLE orders AS SELECT 7 AS id")
        superuser.execute(page.block("as a PostgreSQL superuser"))
    (team.shell.home / "postgres-ca.pem").write_text(team.database.certificates.read("ca.crt"))
    (team.shell.home / "readonly.sql").write_text(page.block("-- readonly.sql"))
    page.run("creation_statements=@readonly.sql", stdin="secure-password")


def set_up_application(team: Team) -> Application:
    """Add what the recipe promises to move beyond the first hour."""
    write = team.holdfast.write
    write("sys/auth/approle", type="approle")
    write("auth/approle/role/shop", token_policies=["team-shop"])
    login = team.holdfast.read("auth/approle/role/shop/role-id")
    login["secret_id"] = write("auth/approle/role/shop/secret-id")["data"]["secret_id"]
    write("sys/mounts/transit", type="transit")
    write("transit/keys/orders")
    ciphertext = write("transit/encrypt/orders", plaintext=PLAINTEXT)["data"]["ciphertext"]
    team.database.sql("CREATE ROLE shop LOGIN; GRANT shop TO holdfast WITH ADMIN OPTION")
    write("database/static-roles/readwrite", db_name="postgresql", username="shop", rotation_period="24h")
    return Application(login, ciphertext, team.holdfast.read("database/static-creds/readwrite")["password"])


def run_at_terminal(shell: PageShell, code: str, answers: Sequence[tuple[str, str]], exit_code: int) -> str:
    command = ["bash", "-c", f"cd {shlex.quote(str(shell.home))}\n{code}"]
    actual, shown = run_in_terminal(command, shell.environment, answers)
    assert actual == exit_code, shown
    return shown


def leave(team: Team, target: RaftVault, program: Path, *, is_vault: bool) -> Move:
    """Run every block of the recipe."""
    shell = team.shell
    old_token = log_in_with_browser(team.holdfast, STAYING).json()["auth"]["client_token"]
    application = set_up_application(team)
    old_user = team.holdfast.read("database/creds/readonly")
    recipe = Recipe("leave-holdfast", shell)
    recipe.replacements |= {"https://vault.example.com:8200": target.url, "vault ": f"{program} "}
    keys = [(f"key share {number} of", share) for number, share in enumerate(team.running.shares[:3], 1)]
    accepted_tokens.add(target.token)
    shell.run(f"VAULT_ADDR={target.url} {program} login -no-print -", stdin=target.token)
    with as_root("recipes/leave-holdfast", team.running.token) as token:
        shell.environment["HOLDFAST_TOKEN"] = token
        preview = run_at_terminal(shell, recipe.block("-dry-run"), keys, 3)
        run_at_terminal(shell, recipe.block("-dry-run"), keys, 3)  # as after a correction
        assert "secret/" not in target.read("sys/mounts")
        report = run_at_terminal(shell, recipe.block("migrate deactivate"), [("Type yes", "yes"), *keys], 3)
        recipe.run("New password", stdin=f"{NEW_PASSWORD}\n")
        users = team.database.users() - {"shop"}
        run_at_terminal(shell, recipe.block("revoke-leases"), [("Type yes", "yes")], 0)
        run_at_terminal(shell, "holdfast migrate activate", [("Type yes", "yes")], 0)  # to stay after all
        shell.run("holdfast read database/creds/readonly")
    assert not recipe.unused
    for node in team.running.cluster.nodes:
        node.kill()
    return Move(team, target, is_vault, preview, report, old_token, old_user, users, application)


@pytest.fixture(scope="module", params=["vault", *(["bao"] if BAO else [])])
def move(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Move]:
    is_vault = request.param == "vault"
    program = Path(require("vault") if is_vault else BAO).absolute()
    home = tmp_path_factory.mktemp("home")
    with ExitStack() as stack:
        settings = configured(vault_mode=True, strict_rules=True)
        running = stack.enter_context(running_cluster(1, settings))
        holdfast = Api.of_cluster(running)
        stack.callback(holdfast.close)
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(home),
            "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
        }
        team = Team(
            running,
            holdfast,
            PageShell(home, holdfast.url, environment),
            stack.enter_context(postgres(tls=True)),
            stack.enter_context(oidc_provider()),
            stack.enter_context(issuer()),
        )
        set_up_people(team)
        set_up_secrets(team)
        for name in POLICIES:
            assert not list_hidden_folder(holdfast, name)
        assert not read_through_template(holdfast)
        yield leave(team, stack.enter_context(raft_vault(str(program))), program, is_vault=is_vault)


def list_hidden_folder(server: Api, policy: str) -> bool:
    token = server.write("auth/token/create", policies=[policy])["auth"]["client_token"]
    return server.request("LIST", HIDDEN_FOLDER, token=token).ok


def read_through_template(server: Api) -> bool:
    """Return whether a template's value with a slash grants access."""
    server.write("auth/token/roles/teams", allowed_policies=["own-team"], allowed_entity_aliases=["eve"])
    auth = server.write("auth/token/create/teams", entity_alias="eve")["auth"]
    server.write(f"identity/entity/id/{auth['entity_id']}", metadata={"team": "shop/db"})
    return server.request("GET", "secret/data/shop/db", token=auth["client_token"]).ok


def test_secrets_keep_their_values_and_versions(move: Move) -> None:
    assert move.target.read("secret/data/shop/db")["data"] == {"password": PASSWORD}
    assert move.target.read("secret/data/shop/db?version=1")["data"] == {"password": "first"}


def test_transit_key_decrypts_old_data(move: Move) -> None:
    decrypted = move.target.write("transit/decrypt/orders", ciphertext=move.application.ciphertext)
    assert decrypted["data"]["plaintext"] == PLAINTEXT


def test_secret_id_works_only_in_vault(move: Move) -> None:
    assert move.target.request("POST", "auth/approle/login", move.application.login, token="").ok == move.is_vault


def test_static_role_keeps_its_password(move: Move) -> None:
    assert move.target.read("database/static-creds/readwrite")["password"] == move.application.static_password
    move.team.database.connect("shop", move.application.static_password).close()


def test_single_sign_on_grants_only_the_folder_of_the_team(move: Move) -> None:
    token = log_in_with_browser(move.target, STAYING).json()["auth"]["client_token"]
    assert move.target.read("secret/data/shop/db", token=token)["data"] == {"password": PASSWORD}
    assert move.target.request("GET", "secret/data/other", token=token).status_code == 403


def test_removed_person_cannot_log_in(move: Move) -> None:
    assert log_in_with_browser(move.target, REMOVED).status_code == 403


@pytest.mark.parametrize("page", JOBS)
def test_only_the_trusted_ci_job_reads_the_secret(move: Move, page: str) -> None:
    (mount,) = re.findall(r"-path=(\S+)", move.team.open(page).block("auth enable"))

    def log_in(**other: str) -> Any:
        now = int(time.time())
        claims = {"iss": move.team.platform.url, "aud": move.team.shell.url, "iat": now, "nbf": now, "exp": now + 600}
        jwt = move.team.platform.token(**claims | JOBS[page] | other)
        return move.target.request("POST", f"auth/{mount}/login", {"role": "shop", "jwt": jwt}, token="")

    token = log_in().json()["auth"]["client_token"]
    assert move.target.read("secret/data/shop/deploy", token=token)["data"] == {"api_key": KEY}
    assert log_in(ref="topic").status_code == 400


def test_administrator_logs_in_only_with_the_new_password(move: Move) -> None:
    path = "auth/userpass/login/ada"
    assert move.target.request("POST", path, {"password": PASSWORD}, token="").status_code == 400
    token = move.target.call("POST", path, {"password": NEW_PASSWORD}, token="")["auth"]["client_token"]
    assert "team-shop" in move.target.list("sys/policies/acl", token=token)
    assert "user auth/userpass/users/ada: " in move.preview


def test_old_tokens_are_rejected_with_the_status_that_the_recipe_names(move: Move) -> None:
    response = move.target.request("GET", "auth/token/lookup-self", token=move.old_token)
    assert response.status_code in ((500,) if move.is_vault else (403, 500))


def test_database_users_are_created_with_the_rotated_root_password(move: Move) -> None:
    lease = move.target.call("GET", "database/creds/readonly")
    user = lease["data"]
    with move.team.database.connect(user["username"], user["password"], "mydb") as session:
        assert session.execute("SELECT id FROM orders").fetchall() == [(7,)]
    move.target.write("sys/leases/revoke", lease_id=lease["lease_id"], sync=True)
    assert user["username"] not in move.team.database.users()


def test_old_database_users_last_until_their_leases_are_revoked(move: Move) -> None:
    assert move.old_user["username"] in move.users_before_revocation
    assert not move.users_before_revocation & move.team.database.users()
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        move.team.database.connect(move.old_user["username"], move.old_user["password"], "mydb")


def test_old_ca_verifies_new_certificates_and_rejects_revoked_ones(move: Move) -> None:
    home = move.team.shell.home
    issued = move.target.write("pki/issue/web", common_name="www.example.com", ttl="1h")["data"]
    (home / "new.crt").write_text(issued["certificate"])
    (home / "crl.pem").write_text(move.target.request("GET", "pki/crl/pem", token="").text)

    def verify(file: str) -> str:
        command = [require("openssl"), "verify", "-CAfile", "example-ca.crt", "-CRLfile", "crl.pem", "-crl_check", file]
        done = subprocess.run(command, cwd=home, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    assert verify("new.crt") == "new.crt: OK\n"
    assert "certificate revoked" in verify("revoked.crt")
    assert move.target.request("POST", "pki/issue/web", {"common_name": "www.example.org"}).status_code == 400


def test_preview_names_the_policies_that_grant_more(move: Move) -> None:
    assert list_hidden_folder(move.target, "browser") == move.is_vault
    assert read_through_template(move.target) == move.is_vault
    assert not list_hidden_folder(move.target, "corrected")
    named = set(re.findall(r"changed effect .*?sys/policies/acl/([\w-]+)", move.preview))
    assert named >= {"browser", "own-team"}
    assert named.isdisjoint({"default", "team-shop", "corrected"})


def test_report_is_complete_and_has_no_secret(move: Move) -> None:
    assert "The rollback is complete." in move.report
    assert "cutover" not in move.report, "this cluster has never been a Vault"
    for secret in (PASSWORD, CLIENT_SECRET, move.target.token, *move.team.running.shares):
        assert secret not in move.preview + move.report
