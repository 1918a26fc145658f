"""Snapshots and an audit log of a real Vault whose applications depend on Vault's rights, templates and renewals."""

import contextlib
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.servers import slapd
from support.vault.vault_snapshots import RaftVault, raft_vault

SECRET = "plaintext-of-a-secret"
MARKUP = '<img src=x onerror="alert(1)">'


@dataclass(frozen=True)
class Estate:
    """The files of a Vault that has stopped."""

    clean: Path
    """A snapshot with which Holdfast behaves as Vault does."""
    awkward: Path
    """A later snapshot with objects that Holdfast cannot carry over."""
    later: Path
    """Like `awkward`, with another entity that has the same problem."""
    log: Path
    config: Path
    keys: str
    secrets: list[str]
    renewed_by_vault: dict[str, bool]
    """By accessor, whether Vault renewed each token right after `clean`."""
    listeners: list[socket.socket]
    """Listen at the addresses of Vault's directory, database and audit socket."""


def rule(path: str, *capabilities: str) -> str:
    return f'path "{path}" {{ capabilities = {list(capabilities)} }}\n'.replace("'", '"')


def token_with(vault: RaftVault, name: str, policy: str) -> str:
    vault.write(f"sys/policies/acl/{name}", policy=policy)
    return vault.write("auth/token/create", policies=[name], display_name=name, ttl="24h")["auth"]["client_token"]


def _use_operator_paths(vault: RaftVault) -> None:
    backup = token_with(vault, "backup", rule("sys/storage/raft/snapshot", "read"))
    assert vault.request("GET", "sys/storage/raft/snapshot", token=backup).ok
    runner = token_with(vault, "runner", rule("auth/token/create-orphan", "update"))
    vault.call("POST", "auth/token/create-orphan", {"policies": ["runner"]}, token=runner)


def _use_database(vault: RaftVault, port: int) -> None:
    vault.write("sys/mounts/database", type="database")
    url = f"postgresql://vault:{SECRET}@127.0.0.1:{port}/app"
    vault.write(
        "database/config/app", plugin_name="postgresql-database-plugin", connection_url=url, verify_connection=False
    )
    editor = token_with(vault, "editor", rule("database/roles/*", "update"))
    role = {"db_name": "app", "creation_statements": "SELECT 1"}
    assert vault.request("POST", "database/roles/new", role, token=editor).status_code == 403


def _run_ci_job(vault: RaftVault) -> None:
    """The job has finished at the time of the snapshot, so no token has its policy."""
    vault.write("sys/auth/jwt", type="jwt")
    repository = f"{{{{identity.entity.aliases.{vault.read('sys/auth')['jwt/']['accessor']}.metadata.repository}}}}"
    policy = rule(f"kv/{repository}/*", "read") + rule(f"kv/{repository}/admin", "deny")
    vault.write("sys/policies/acl/repository", policy=policy)
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    vault.write("auth/jwt/config", jwt_validation_pubkeys=[public.decode()], jwt_supported_algs=["ES256"])
    claims: dict[str, Any] = {
        "user_claim": "sub",
        "bound_audiences": "ci",
        "claim_mappings": {"repository": "repository"},
    }
    vault.write("auth/jwt/role/ci", role_type="jwt", token_policies="repository", **claims)
    now = int(time.time())
    signed = jwt.encode(
        {"sub": "job", "aud": "ci", "repository": "org-repo", "iat": now, "exp": now + 3600}, jwt.Key.load(key, "ES256")
    )
    token = vault.write("auth/jwt/login", role="ci", jwt=signed)["auth"]["client_token"]
    vault.read("kv/org-repo/deploy", token=token)
    vault.call("POST", "auth/token/revoke-self", token=token)


def _log_in_with_approle(vault: RaftVault, role: str, **settings: Any) -> dict[str, Any]:
    vault.write(f"auth/approle/role/{role}", token_period="24h", **settings)
    secret_id = vault.write(f"auth/approle/role/{role}/secret-id")["data"]["secret_id"]
    return vault.write("auth/approle/login", **vault.read(f"auth/approle/role/{role}/role-id"), secret_id=secret_id)[
        "auth"
    ]


def _change_roles_after_logins(vault: RaftVault) -> list[dict[str, Any]]:
    """Return a token for each way in which its role can be unchanged, changed or deleted."""
    for method in ("approle", "userpass"):
        vault.write(f"sys/auth/{method}", type=method)
    tokens = [_log_in_with_approle(vault, "no-default", token_policies="app", token_no_default_policy=True)]
    for name in ("unchanged", "changed", "deleted"):
        tokens.append(_log_in_with_approle(vault, name, token_policies="app"))
        vault.write(f"auth/userpass/users/{name}", password=SECRET, token_policies="app")
        tokens.append(vault.write(f"auth/userpass/login/{name}", password=SECRET)["auth"])
        vault.write(f"auth/token/roles/{name}", allowed_policies="app", path_suffix="suffix")
        tokens.append(vault.write(f"auth/token/create/{name}", policies=["app"], ttl="24h")["auth"])
    for folder in ("auth/approle/role", "auth/userpass/users"):
        vault.write(f"{folder}/changed", token_policies="app,backup")
        vault.call("DELETE", f"{folder}/deleted")
    vault.write("auth/token/roles/changed", allowed_policies="app,backup")
    vault.call("DELETE", "auth/token/roles/deleted")
    return tokens


def _log_in_with_ldap(vault: RaftVault, url: str) -> None:
    vault.write("sys/auth/ldap", type="ldap")
    account = {"binddn": slapd.SEARCHER, "bindpass": slapd.PASSWORDS["searcher"]}
    vault.write("auth/ldap/config", url=url, userdn=f"ou=people,{slapd.BASE}", userattr="uid", **account)
    token = vault.write("auth/ldap/login/bob", password=slapd.PASSWORDS["bob"])["auth"]["client_token"]
    vault.call("POST", "auth/token/renew-self", token=token)


def _renews(vault: RaftVault, token: str) -> bool:
    """For a deleted user, Vault responds with success but without a renewal."""
    response = vault.request("POST", "auth/token/renew", {"token": token})
    return response.status_code == 200 and bool(response.json().get("auth"))


def _add_awkward_objects(vault: RaftVault) -> None:
    vault.write("sys/mounts/nomad", type="nomad")
    vault.write("sys/policies/acl/huge", policy=rule("kv/a", "read") + f"# {'x' * 300_000}")  # only a node rejects it
    vault.write("sys/policies/acl/team", policy=rule("kv/{{identity.entity.metadata.team}}/*", "read"))
    vault.write("identity/entity", name=MARKUP, metadata={"team": "+"})
    vault.write("identity/entity", name="ordinary", metadata={"team": "web"})
    vault.write("auth/token/roles/changed", allowed_policies="backup")  # only Vault still renews the role's token


@contextlib.contextmanager
def estate(folder: Path) -> Iterator[Estate]:
    """Fill a Vault, use it, and stop it."""
    with contextlib.ExitStack() as stack:
        database, audit = (stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2))
        (folder / "slapd").mkdir()
        with raft_vault() as vault, slapd.slapd(folder / "slapd") as directory:
            vault.write("sys/audit/file", type="file", options={"file_path": str(folder / "audit.log")})
            vault.write("sys/mounts/kv", type="kv")
            vault.write("kv/org-repo/deploy", password=SECRET)
            vault.write("sys/policies/acl/app", policy=rule("kv/app/*", "read"))
            _use_operator_paths(vault)
            _use_database(vault, database.getsockname()[1])
            _run_ci_job(vault)
            _log_in_with_ldap(vault, directory.plain)
            tokens = _change_roles_after_logins(vault)
            vault.write("sys/audit/socket", type="socket", options={"address": f"127.0.0.1:{audit.getsockname()[1]}"})
            clean = vault.save_snapshot(folder / "clean.snap")
            (folder / "replayed.log").write_bytes((folder / "audit.log").read_bytes())
            renewed = {token["accessor"]: _renews(vault, token["client_token"]) for token in tokens}
            _add_awkward_objects(vault)
            awkward = vault.save_snapshot(folder / "awkward.snap")
            vault.write("identity/entity", name="another", metadata={"team": "+"})
            later = vault.save_snapshot(folder / "later.snap")
            config = folder / "vault.hcl"
            config.write_text(vault.config_file.read_text())
        (folder / "audit.log").unlink()
        ldap = stack.enter_context(socket.create_server(("127.0.0.1", int(directory.plain.rpartition(":")[2]))))
        listeners = [database, audit, ldap]
        count_connections(listeners)  # Vault's own
        secrets = [SECRET, vault.token, *vault.keys, *(token["client_token"] for token in tokens)]
        keys = "\n".join(vault.keys[:2])
        yield Estate(clean, awkward, later, folder / "replayed.log", config, keys, secrets, renewed, listeners)


def count_connections(listeners: list[socket.socket]) -> int:
    """Return the number of connections since the last call."""
    count = 0
    for listener in listeners:
        listener.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                listener.accept()[0].close()
                count += 1
    return count
