"""Login MFA, the agent, the OIDC provider and control groups, end to end on a real cluster."""

import contextlib
import json
import os
import re
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import pytest
import requests
from authlib.integrations.requests_client import OAuth2Session
from authlib.oidc.core import CodeIDToken
from joserfc import jwt
from joserfc.jwk import KeySet
from support.processes.command import Holdfast
from support.processes.running import Running, eventually
from support.processes.terminal import run_in_terminal
from support.servers.vault_server import vault_command

from holdfast.core.plugin.helpers.crypto.totp import Key, from_url, secret_of

PASSWORD = "correct horse battery"


class Phone:
    """A TOTP authenticator that returns each code once: the current one, then the next, which is already valid."""

    def __init__(self, owner: str, url: str) -> None:
        data = from_url(url)
        self.owner = owner
        self._key = Key(
            secret=secret_of(data["key"], "url"),
            issuer="",
            account_name="",
            algorithm="SHA1",
            digits=6,
            period_s=30,
            skew=1,
        )
        self._shown = 0

    def code(self) -> str:
        self._shown = max(int(time.time()) // 30, self._shown + 1)
        return self._key.code(self._shown)


@pytest.fixture(scope="module")
def method(running: Running) -> str:
    """Require a TOTP code for password logins."""
    holdfast = Holdfast(running)
    holdfast("auth enable userpass")
    made = holdfast("write -field=method_id identity/mfa/method/totp issuer=Acme method_name=phone")
    accessor = holdfast.json("read sys/auth")["data"]["userpass/"]["accessor"]
    holdfast(f"write identity/mfa/login-enforcement/all mfa_method_ids={made} auth_method_accessors={accessor}")
    return made


@pytest.fixture
def phone(holdfast: Holdfast, method: str, request: pytest.FixtureRequest) -> Phone:
    """Return a new user's authenticator."""
    name = f"ada{abs(hash(request.node.name))}"
    holdfast(f"write auth/userpass/users/{name}", f"password={PASSWORD}")
    accessor = holdfast.json("read sys/auth")["data"]["userpass/"]["accessor"]
    entity = holdfast(f"write -field=id identity/entity name={name}")
    holdfast(f"write identity/entity-alias name={name} canonical_id={entity} mount_accessor={accessor}")
    url = holdfast(f"write -field=url identity/mfa/method/totp/admin-generate method_id={method} entity_id={entity}")
    return Phone(name, url)


def test_both_clis_prompt_for_mfa_code(running: Running, phone: Phone, tmp_path: Path) -> None:
    node = running.cluster.nodes[1].api_address
    environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "TERM": "dumb", "CHECKPOINT_DISABLE": "1"}
    environment |= {"VAULT_ADDR": f"https://{node}", "VAULT_CACERT": str(running.cluster.ca_file.resolve())}
    answers = [("Password", PASSWORD), ("passphrase", phone.code)]
    code, shown = run_in_terminal(
        [vault_command(), "login", "-method=userpass", f"username={phone.owner}"], environment, answers
    )
    assert code == 0, shown
    assert "You are now authenticated" in shown
    own = [str(Path(sys.executable).with_name("holdfast"))]
    answers = [("Password", PASSWORD), ("MFA passcode for phone", phone.code)]
    code, shown = run_in_terminal([*own, "login", "-method=userpass", f"username={phone.owner}"], environment, answers)
    assert code == 0, shown
    assert (tmp_path / ".holdfast-token").exists()


def test_single_phase_mfa_login(running: Running, phone: Phone) -> None:
    ada = Holdfast(running, HOLDFAST_TOKEN="")
    refused = ada(f"login -method=userpass username={phone.owner} password=-", code=1, stdin=PASSWORD)
    assert "without a terminal" in refused
    line = f"login -method=userpass -token-only -mfa=phone:{phone.code()} username={phone.owner} password=-"
    token = ada(line, stdin=PASSWORD)
    assert token.startswith("hfs.")


# --- the agent

CONFIG = """
auto_auth {{
  method "approle" {{ config = {{ role_id_file_path = "{0}/role" secret_id_file_path = "{0}/secret" }} }}
  sink "file" {{ config = {{ path = "{0}/token" }} }}
}}
template {{
  contents = "{{{{ with secret \\"secret/app/db\\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}"
  destination = "{0}/password"
  perms = "0600"
}}
env_template "PASSWORD" {{
  contents = "{{{{ with secret \\"secret/data/app/db\\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}"
}}
exec {{ command = ["{1}", "-c", "import os, time; print(os.environ['PASSWORD'], flush=True); time.sleep(600)"] }}
"""


@contextlib.contextmanager
def agent(running: Running, config: Path, *flags: str) -> Iterator[subprocess.Popen[str]]:
    command = [str(Path(sys.executable).with_name("holdfast")), "agent", f"-config={config}", *flags]
    environment = {"HOME": str(config.parent), "PATH": os.environ["PATH"]}
    environment |= {"VAULT_ADDR": running.cluster.addresses[0], "VAULT_CACERT": str(running.cluster.ca_file.resolve())}
    with (
        (config.parent / "out").open("w") as out,
        (config.parent / "log").open("w") as log,
        subprocess.Popen(command, env=environment, text=True, stdout=out, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.terminate()


def test_agent_auto_auth_updates_file_and_child_process(running: Running, holdfast: Holdfast, tmp_path: Path) -> None:
    holdfast("kv put secret/app/db password=pw-1")
    holdfast("policy write app -", stdin='path "secret/data/app/*" { capabilities = ["read"] }')
    holdfast("auth enable approle")
    holdfast("write auth/approle/role/app token_policies=app token_ttl=1h")
    (tmp_path / "role").write_text(holdfast("read -field=role_id auth/approle/role/app/role-id"))
    (tmp_path / "secret").write_text(holdfast("write -f -field=secret_id auth/approle/role/app/secret-id"))
    config = tmp_path / "agent.hcl"
    config.write_text(CONFIG.format(tmp_path, sys.executable))
    out, password = tmp_path / "out", tmp_path / "password"
    with agent(running, config) as process:
        eventually(lambda: out.read_text() == "pw-1\n", "the program has the secret")
        assert password.read_text() == "pw-1"
        assert stat.S_IMODE(password.stat().st_mode) == 0o600
        assert not (tmp_path / "secret").exists()
        token = (tmp_path / "token").read_text()
        assert Holdfast(running, HOLDFAST_TOKEN=token)("kv get -field=password secret/app/db") == "pw-1"
        holdfast("kv put secret/app/db password=pw-2")
        eventually(lambda: out.read_text() == "pw-1\npw-2\n", "the program was restarted")
        eventually(lambda: password.read_text() == "pw-2", "the file follows")
        holdfast(f"token revoke {token}")  # the agent then logs in again
        holdfast("kv put secret/app/db password=pw-3")
        eventually(lambda: out.read_text().endswith("pw-3\n"), "the agent has a new token")
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) in (0, 143)
    log = (tmp_path / "log").read_text()
    assert not re.search("pw-|hfs", log)


def test_agent_renders_all_templates_once_before_exit(running: Running, holdfast: Holdfast, tmp_path: Path) -> None:
    holdfast("kv put secret/once/one key=value")
    (tmp_path / "root").write_text(running.token)
    config = tmp_path / "agent.json"
    template = '{{ range secrets "secret/metadata/once" }}{{ . }}{{ end }}'
    method = {"type": "token_file", "config": {"token_file_path": str(tmp_path / "root")}}
    written = {"destination": str(tmp_path / "keys"), "contents": template}
    config.write_text(json.dumps({"auto_auth": {"method": method}, "template": written}))
    with agent(running, config, "-exit-after-auth") as process:
        assert process.wait(60) == 0, (tmp_path / "log").read_text()
    assert (tmp_path / "keys").read_text() == "one"


# --- other applications


def test_oidc_provider_works_with_standard_client(running: Running, holdfast: Holdfast, phone: Phone) -> None:
    address, ca = running.cluster.nodes[1].api_address, str(running.cluster.ca_file.resolve())
    holdfast(f"write identity/oidc/config issuer=https://{address}")
    holdfast("write identity/oidc/scope/profile", 'template={"name": {{identity.entity.name}}}')
    holdfast("write identity/oidc/provider/default scopes_supported=profile")
    uri = "https://shop.example/callback"
    holdfast(f"write identity/oidc/client/shop redirect_uris={uri} assignments=allow_all")
    shop = holdfast.json("read identity/oidc/client/shop")["data"]
    issuer = f"https://{address}/v1/identity/oidc/provider/default"
    found = requests.get(f"{issuer}/.well-known/openid-configuration", verify=ca, timeout=30).json()
    with OAuth2Session(
        shop["client_id"], shop["client_secret"], scope="openid profile", redirect_uri=uri, code_challenge_method="S256"
    ) as session:
        session.verify, session.trust_env = ca, False
        verifier = "v" * 48
        url, state = session.create_authorization_url(
            found["authorization_endpoint"], code_verifier=verifier, nonce="n"
        )
        login = requests.post(
            f"https://{address}/v1/auth/userpass/login/{phone.owner}",
            json={"password": PASSWORD},
            headers={"X-Vault-MFA": f"phone:{phone.code()}"},
            verify=ca,
            timeout=30,
        )
        headers = {"X-Vault-Token": login.json()["auth"]["client_token"]}
        grant = requests.get(f"{issuer}/authorize?{urlsplit(url).query}", headers=headers, verify=ca, timeout=30)
        back = f"{uri}?{urlencode(grant.json())}"
        token = session.fetch_token(
            found["token_endpoint"], authorization_response=back, state=state, code_verifier=verifier
        )
        keys = KeySet.import_key_set(requests.get(found["jwks_uri"], verify=ca, timeout=30).json())
        read = jwt.decode(token["id_token"], keys)
        wanted = {"iss": {"value": issuer}, "aud": {"value": shop["client_id"]}}
        known = {"nonce": "n", "access_token": token["access_token"], "client_id": shop["client_id"]}
        said = CodeIDToken(read.claims, read.header, wanted, known)
        said.validate()
        assert said["name"] == phone.owner
        info = session.get(found["userinfo_endpoint"], timeout=30).json()
        assert info == {"name": phone.owner, "sub": said["sub"]}


def test_control_group_approval_with_vault_cli(running: Running, holdfast: Holdfast, tmp_path: Path) -> None:
    holdfast("kv put secret/prod/db password=hunter-2")
    holdfast("auth enable -path=people userpass")
    group = 'control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 1 } } }'
    holdfast("policy write ask -", stdin=f'path "secret/data/prod/db" {{ capabilities = ["read"]\n{group} }}')
    holdfast("policy write ops -", stdin='path "sys/control-group/*" { capabilities = ["update"] }')
    tokens = {}
    for name, policy in (("eve", "ask"), ("bob", "ops")):
        holdfast(f"write auth/people/users/{name} password=x token_policies={policy}")
        line = f"login -method=userpass -path=people -format=json -no-store username={name} password=-"
        tokens[name] = json.loads(Holdfast(running, HOLDFAST_TOKEN="")(line, stdin="x"))["auth"]
    holdfast(f"write identity/group name=ops member_entity_ids={tokens['bob']['entity_id']}")
    environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
    environment |= {"VAULT_ADDR": f"https://{running.cluster.nodes[2].api_address}"}
    environment |= {"VAULT_CACERT": str(running.cluster.ca_file.resolve())}

    def vault(name: str, *words: str, code: int = 0) -> str:
        ended = subprocess.run(
            [vault_command(), *words],
            env=environment | {"VAULT_TOKEN": tokens[name]["client_token"]},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert ended.returncode == code, ended
        return ended.stdout or ended.stderr

    waiting = json.loads(vault("eve", "read", "-format=json", "secret/data/prod/db"))["wrap_info"]
    assert "needs further approval" in vault("eve", "unwrap", waiting["token"], code=2)
    assert "true" in vault("bob", "write", "sys/control-group/authorize", f"accessor={waiting['accessor']}")
    assert "hunter-2" in vault("eve", "unwrap", waiting["token"])
    eve = Holdfast(running, HOLDFAST_TOKEN=tokens["eve"]["client_token"])
    assert eve.run("kv get secret/prod/db").code == 6


def test_node_operation_runs_after_approval(running: Running, holdfast: Holdfast) -> None:
    holdfast("auth enable -path=crew userpass")
    group = 'control_group = { factor "crew" { identity { group_names = ["crew"] approvals = 1 } } }'
    rules = f'path "sys/loggers" {{ capabilities = ["read", "update"]\n{group} }}'
    holdfast("policy write watch -", stdin=f'{rules}\npath "sys/control-group/*" {{ capabilities = ["update"] }}')
    people = {}
    for name in ("eve", "bob"):
        holdfast(f"write auth/crew/users/{name} password=x token_policies=watch")
        line = f"login -method=userpass -path=crew -format=json -no-store username={name} password=-"
        people[name] = json.loads(Holdfast(running, HOLDFAST_TOKEN="")(line, stdin="x"))["auth"]
    holdfast(f"write identity/group name=crew member_entity_ids={people['bob']['entity_id']}")
    own = {"HOLDFAST_ADDR": running.cluster.addresses[1]}
    eve, bob = (Holdfast(running, HOLDFAST_TOKEN=people[name]["client_token"], **own) for name in ("eve", "bob"))
    eve("read sys/loggers", code=6)
    [held] = eve.json("request list")["data"]
    assert held["request_node"] == running.cluster.nodes[1].node_id
    bob(f"request approve {held['id']}")
    assert eve.json(f"request complete {held['id']}")["data"]
