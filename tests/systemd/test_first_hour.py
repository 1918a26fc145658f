"""A user's first hour with the package: consecutive pages in one shell, as printed.

PostgreSQL, an OIDC provider with a browser, and two CI jobs judge the results. They listen on the host's loopback.
"""

import json
import re
import shlex
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import psycopg
import pytest
import requests
import yaml
from support.contained.machine import Machine
from support.fakes.issuer import Issuer, issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.manual.pages import read_page
from support.manual.tutorial_steps import check_output, steps
from support.manual.values import KEY, PASSWORD
from support.processes.running import eventually_passes
from support.servers.oidc_provider import CLIENT_SECRET, followed, oidc_provider
from support.servers.postgres import Postgres, postgres

from holdfast.auth.jwt.browser import COMMAND_URI
from systemd.debian_files import NEXT_VERSION
from systemd.debian_host import DebianHost, share
from systemd.terminal import Answers, Terminal, open_terminal

ANN = "ann@example.com"
ANNS_ACCOUNT = "00u8f3kq1XbT"
"""Her `sub` at the provider, which sends her address as another claim."""
ADDRESS = "https://10.0.0.1:8200"
CA = "/etc/holdfast/tls/ca.crt"
HIDDEN = r"\(will be hidden\): $"
ANY_TOKEN = re.compile(r"\bh[fv][sbr]\.[\w-]{20,}|\beyJ[\w-]+\.eyJ[\w-]+")
"""A token of Holdfast, or a JWT. It finds those that the test never sees, such as a CI job's."""


@dataclass
class Reader:
    """The operator, with their shell and their own values for the manual's placeholders."""

    machine: Machine
    host: DebianHost
    shell: Terminal
    replacements: dict[str, str] = field(default_factory=lambda: {"https://holdfast.example.com:8200": ADDRESS})
    secrets: dict[str, str] = field(default_factory=dict)
    """What no log may contain, by its description."""

    def find_block(self, page: str, text: str) -> str:
        """Return the only block of a page that contains the text."""
        blocks = re.findall(r"^```\w*\n(.*?)^```", read_page(page), re.DOTALL | re.MULTILINE)
        (block,) = [block for block in blocks if text in block]
        for placeholder, value in self.replacements.items():
            block = block.replace(placeholder, value)
        return block

    def follow(self, page: str, text: str, answers: Answers | None = None) -> str:
        """Run a block of a page, and return what the terminal shows."""
        output = self.shell.run(self.find_block(page, text), answers)
        assert not re.search("^Error", output, re.MULTILINE), output  # the shell continues after `a && b`
        return output

    def generate_secret(self, description: str) -> str:
        """Return a secret that no quoting or escaping would change."""
        self.secrets[description] = uuid.uuid4().hex
        return self.secrets[description]

    def provide_file(self, name: str, content: str) -> None:
        """Put a file into the operator's directory."""
        (self.machine.share / name).write_bytes(content.encode())
        self.host.run(f"cp /share/{name} .")


@dataclass(frozen=True)
class DatabaseUser:
    """A user that Holdfast has created in PostgreSQL."""

    name: str
    password: str

    @classmethod
    def parse(cls, output: str) -> DatabaseUser:
        return cls(*(re.search(rf"^{key} +(\S+)$", output, re.MULTILINE)[1] for key in ("username", "password")))

    def connect(self, database: Postgres) -> psycopg.Connection:
        return database.connect(self.name, self.password, "mydb")


def check(shell: Terminal, code: str, expected: str) -> None:
    check_output(shell.run(code), expected)


def follow_tutorial(machine: Machine, host: DebianHost, stack: ExitStack) -> Terminal:
    """Follow the tutorial until it needs other machines. Return the shell that the user opens after its reboot."""
    tutorial = iter(steps("single-node", {}))

    def follow_until(text: str, shell: Terminal) -> None:
        for _, code, expected in takewhile(lambda step: text not in step[1], tutorial):
            output = shell.run(code)
            if code.endswith("list-peers\n"):  # the new address takes a moment
                eventually_passes(partial(check, shell, code.splitlines()[-1], expected), "the address changes")
            else:
                check_output(output, expected)

    with open_terminal(machine, host) as shell:
        follow_until("sudo reboot", shell)
    host.reboot()
    shell = stack.enter_context(open_terminal(machine, host))
    follow_until("join-token create", shell)
    return shell


def create_administrator(reader: Reader) -> None:
    page = "recipes/create-an-administrator"
    password = {HIDDEN: PASSWORD + reader.generate_secret("the administrator's password")}
    reader.follow(page, "policy write admin", password)
    reader.follow(page, "holdfast login", password)
    reader.follow(page, "token revoke")
    reader.secrets["the administrator's token"] = reader.host.run("holdfast print token -context=local")
    assert read_status(reader.host, reader.host.token) == "403"


def check_strict_settings(reader: Reader) -> None:
    """Require the initial settings of the package's node.yaml."""
    check(reader.shell, "holdfast operator vault-mode status", "Vault mode is on. …(strict_rules).")
    check(reader.shell, "holdfast token create -policy='' || true", "Error: -policy is empty…Nothing was done.")


def set_up_team(reader: Reader, provider: str) -> None:
    reader.replacements["https://login.example.com"] = provider
    reader.secrets["the client secret"] = CLIENT_SECRET
    reader.follow("recipes/single-sign-on", "auth enable", {HIDDEN: CLIENT_SECRET})
    # With single sign-on, the page replaces the command for a user with the mapping of a group.
    policy = reader.find_block("recipes/team-access", "policy write team-shop")
    reader.shell.run(re.sub(r"holdfast write auth/userpass/.*\n", "", policy))
    reader.follow("recipes/single-sign-on", "group-alias")


def set_up_database(reader: Reader, database: Postgres) -> DatabaseUser:
    """Let the team create database users. Return the one that the page creates for the operator."""
    page = "secrets-engines/database"
    reader.replacements |= {
        "postgres.company.com:5432": f"127.0.0.1:{database.port}",
        "vault-admin": "holdfast",  # the server's superuser has that name
        "secure-password": reader.generate_secret("the password of the engine's user"),
    }
    database.sql("CREATE DATABASE mydb")
    with database.connect(database="mydb") as superuser:
        superuser.execute("CREATE TABLE orders AS SELECT 7 AS id")
        superuser.execute(reader.find_block(page, "as a PostgreSQL superuser"))
    reader.provide_file("postgres-ca.pem", database.certificates.read("ca.crt"))
    reader.provide_file("readonly.sql", reader.find_block(page, "-- readonly.sql"))
    answers = {HIDDEN: reader.replacements["secure-password"]}
    user = DatabaseUser.parse(reader.follow(page, "creation_statements=@readonly.sql", answers))
    reader.shell.run("""
        echo 'path "database/creds/readonly" { capabilities = ["read"] }' | holdfast policy write database -
        holdfast write identity/group/name/ops policies=team-shop,database
    """)
    return user


def log_in_as_ann(reader: Reader, shell: Terminal, provider: str) -> str:
    """Log in with a browser, and return what the terminal shows. The provider must admit Ann."""

    def browse(url: re.Match[str]) -> str:
        callback = followed(url[1], ANNS_ACCOUNT)
        assert "code" in callback
        requests.get(COMMAND_URI, callback, timeout=60)
        return ""

    login = reader.find_block("recipes/single-sign-on", "holdfast login").strip()
    return shell.run(f"{login} || echo rejected", {rf"({re.escape(provider)}/\S+)\s": browse})


def read_status(host: DebianHost, token: str) -> str:
    """Return the HTTP status that curl gets when it looks up a token."""
    curl = f"curl -sS -o /dev/null -w '%{{http_code}}' --cacert {CA}"
    return host.run(f"{curl} -H 'X-Vault-Token: {token}' {ADDRESS}/v1/auth/token/lookup-self")


def sign(platform: Issuer, claims: Mapping[str, str]) -> str:
    now = int(time.time())
    return platform.token(iss=platform.url, iat=now, nbf=now, exp=now + 600, **claims)


def run_job(reader: Reader, script: str, variables: Mapping[str, str]) -> str:
    """Run a CI job that has no login, require that it deploys the key, and return its output."""
    environment = shlex.join(f"{name}={value}" for name, value in {**variables, "CURL_CA_BUNDLE": CA}.items())
    return reader.host.run(f"""
        cd $(mktemp -d)
        printf '#!/bin/sh\nprintf %%s "$API_KEY" > deployed\n' > deploy.sh
        chmod +x deploy.sh
        env -i PATH=/usr/bin HOME=$PWD {environment} bash -e -o pipefail -c {shlex.quote(script)} 2>&1
        cmp deployed ~/deploy.key
    """)


def run_github_job(reader: Reader) -> str:
    """Return the job's log, which has every line except the runner's commands."""
    page = "recipes/github-actions"
    claims = {"repository": "acme/shop", "repository_id": "123456", "ref": "refs/heads/main", "event_name": "push"}

    def issue_token(request: ReceivedRequest) -> tuple[int, bytes]:
        (audience,) = parse_qs(urlsplit(request.path).query)["audience"]
        return 200, json.dumps({"value": sign(github, claims | {"aud": audience})}).encode()

    with issuer() as github, stub_http_server(issue_token) as runner:
        reader.replacements["https://token.actions.githubusercontent.com"] = github.url
        reader.follow(page, "auth enable")
        job = yaml.safe_load(reader.find_block(page, "runs-on"))["jobs"]["deploy"]
        variables = job["env"] | {
            "ACTIONS_ID_TOKEN_REQUEST_URL": f"{runner}/?api-version=2.0",
            "ACTIONS_ID_TOKEN_REQUEST_TOKEN": reader.generate_secret("the runner's token"),
        }
        output = run_job(reader, job["steps"][-1]["run"], variables)
    return re.sub(r"(?m)^::add-mask::.*$", "", output)


def run_gitlab_job(reader: Reader) -> str:
    """Return the job's log."""
    page = "recipes/gitlab-ci"
    claims = {"project_id": "123456", "project_path": "acme/shop", "pipeline_source": "push"}
    claims |= {"ref": "main", "ref_type": "branch", "ref_protected": "true"}
    with issuer() as gitlab:
        reader.replacements["https://gitlab.com"] = gitlab.url
        reader.follow(page, "auth enable")
        job = yaml.safe_load(reader.find_block(page, "id_tokens"))["deploy"]
        tokens = {name: sign(gitlab, claims | requested) for name, requested in job["id_tokens"].items()}
        return run_job(reader, "\n".join(job["script"]), job["variables"] | tokens)


def deploy_from_ci(reader: Reader) -> dict[str, str]:
    """Return the logs of two jobs that read a key of several lines."""
    reader.secrets |= {f"the key's line {line}": line for line in re.findall(r"\w{14,}", KEY)}
    reader.provide_file("deploy.key", KEY)
    reader.shell.run("holdfast kv put secret/shop/deploy api_key=@deploy.key")
    return {"GitHub's job": run_github_job(reader), "GitLab's job": run_gitlab_job(reader)}


def back_up_and_upgrade(reader: Reader) -> None:
    assert "Verified" in reader.follow("recipes/back-up-and-restore", "snapshot save")
    page = "operations/debian-package"
    assert "Then restart it to switch versions" in reader.follow(page, "./holdfast_NEW.deb")
    assert "Nothing that was checked would stop" in reader.follow(page, "upgrade-check")
    assert "Nothing that was checked would stop" in reader.follow(
        "operations/upgrade-check", "upgrade-check", {HIDDEN: reader.secrets["the administrator's token"]}
    )
    assert "Verified" in reader.shell.run("holdfast operator raft snapshot inspect before-upgrade.hfsnap")
    restart = re.findall(r"```sh\n(.*?)```", read_page(page).partition("If the check fails")[2], re.DOTALL)[0]
    reader.shell.run(restart + "holdfast operator unseal\n" * 3)
    reader.follow("operations/upgrade", "feature-level status")
    check(reader.shell, "holdfast status", f"Version {NEXT_VERSION}")


def read_logs(host: DebianHost) -> dict[str, str]:
    """Return the journal of all boots with every field, and each other file in /var/log."""
    text = "tr -cd '[:print:]\\n'"
    files = host.run("sudo journalctl --sync; sudo find /var/log -type f ! -path '/var/log/journal/*'").splitlines()
    logs = {file: host.run(f"sudo cat {file} | {text}") for file in files}
    return logs | {"the journal": host.run(f"sudo journalctl --all -o verbose | {text}")}


def find_leaks(logs: Mapping[str, str], secrets: Mapping[str, str]) -> Iterator[str]:
    for name, log in logs.items():
        yield from (f"{name} has {description}" for description, secret in secrets.items() if secret in log)
        if ANY_TOKEN.search(log):
            yield f"{name} has a token"


def check_nothing_is_logged(reader: Reader, other_logs: Mapping[str, str]) -> None:
    logs = read_logs(reader.host)
    for command in ("systemctl enable --now holdfast", "operator upgrade-check"):  # before and after the reboot
        assert re.search(f"COMMAND=.*{command}", logs["the journal"])
    assert "secret/data/shop/deploy" in logs["/var/log/holdfast/default-audit-node-1.log"]
    assert list(find_leaks({**logs, **other_logs}, reader.secrets)) == []

    # The search finds a token that passes through sudo.
    reader.shell.run("TOKEN=$(holdfast print token -context=local) sudo --preserve-env=TOKEN true")
    leaks = list(find_leaks(read_logs(reader.host), reader.secrets))
    assert leaks == ["the journal has the administrator's token", "the journal has a token"]


def test_first_hour(machine: Machine, host: DebianHost, next_package: Path) -> None:
    share(machine, {"next.deb": next_package})
    with ExitStack() as stack:
        reader = Reader(machine, host, follow_tutorial(machine, host, stack))
        reader.secrets |= {f"unseal key {number}": key for number, key in enumerate(host.keys, 1)}
        reader.secrets["the root token"] = host.token
        stack.enter_context(host.network())
        provider = stack.enter_context(oidc_provider())
        database = stack.enter_context(postgres(tls=True))

        create_administrator(reader)
        check_strict_settings(reader)
        set_up_team(reader, provider)
        operators_user = set_up_database(reader, database)
        job_logs = deploy_from_ci(reader)

        ann = stack.enter_context(open_terminal(machine, host))
        ann.run("export HOME=$(mktemp -d) BROWSER=true")
        assert "rejected" not in log_in_as_ann(reader, ann, provider)
        reader.secrets["Ann's token"] = ann.run("holdfast print token").strip()
        team_secret = PASSWORD + reader.generate_secret("the team's secret")
        ann.run("holdfast kv put secret/shop/db password=-", {HIDDEN: team_secret})
        assert ann.run("holdfast kv get -field=password secret/shop/db").strip() == team_secret
        assert "permission denied" in ann.run("holdfast kv get secret/hello || true")
        anns_user = DatabaseUser.parse(ann.run("holdfast read database/creds/readonly"))
        reader.secrets |= {f"the password of {user.name}": user.password for user in (operators_user, anns_user)}
        session = stack.enter_context(anns_user.connect(database))
        assert session.execute("SELECT id FROM orders").fetchall() == [(7,)]
        assert ANN in reader.follow("recipes/who-read-a-secret", "audit search -path")

        assert read_status(host, reader.secrets["Ann's token"]) == "200"
        removal = reader.follow("recipes/remove-a-user", "-dry-run", {"Type yes to continue: $": "yes"})
        assert "secret/data/shop/db" in removal, "the package's audit log shows what she has read"
        with pytest.raises(psycopg.OperationalError):
            session.execute("SELECT id FROM orders")

        host.run("cp /share/next.deb holdfast_NEW.deb")
        back_up_and_upgrade(reader)

        assert database.users() == {operators_user.name}
        with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
            anns_user.connect(database)
        operators_user.connect(database).close()
        assert read_status(host, reader.secrets["Ann's token"]) == "403"
        assert "disabled" in log_in_as_ann(reader, ann, provider)
        assert ANN in reader.follow("recipes/who-read-a-secret", "audit search -path")
        assert reader.shell.run("holdfast kv get -field=password secret/shop/db").strip() == team_secret

        check_nothing_is_logged(reader, job_logs | {"PostgreSQL's log": database.log()})
