"""`Client(auth=...)` against a cluster: first use, revocation, wrong credentials, watches, caches and forks."""

import asyncio
import copy
import gc
import inspect
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.inputs.client_certificates import Authority
from support.processes.running import Running, eventually

from holdfast.client import (
    AppRole,
    AsyncClient,
    Auth,
    CachedKv,
    Certificate,
    Client,
    Jwt,
    Kubernetes,
    LocalError,
    TokenFile,
    Userpass,
    errors,
)
from holdfast.client.local import free_ports
from holdfast.client.renewal.login import Login, forget_rejections
from holdfast.client.results import KvEventKind
from holdfast.common.clock import elapsed_s

POLICY = 'path "secret/data/app" { capabilities = ["read", "update"] }'


@pytest.fixture(scope="module")
def admin(running: Running) -> Iterator[Client]:
    with running.client() as client:
        client.logical.write("sys/policies/acl/app", {"policy": POLICY})
        for method in ("approle", "userpass", "jwt"):
            client.logical.write(f"sys/auth/{method}", {"type": method})
        client.kv.put("app", {"key": "value"})
        yield client


def create_role(admin: Client, name: str, **settings: object) -> tuple[str, str]:
    """Return the role ID and a secret ID of a new role."""
    role = f"auth/approle/role/{name}"
    admin.logical.write(role, {"token_policies": ["app"], "token_ttl": "1h", **settings})
    return admin.logical.read(f"{role}/role-id").data["role_id"], issue_secret_id(admin, name)


def issue_secret_id(admin: Client, name: str) -> str:
    return admin.logical.write(f"auth/approle/role/{name}/secret-id").data["secret_id"]


def revoke(admin: Client, token: str) -> None:
    admin.logical.write("auth/token/revoke", {"token": token})


class Counted(AppRole):
    logins = 0

    def request(self) -> tuple[str, dict[str, str]]:
        self.logins += 1
        return super().request()


def test_callers_share_a_login_and_only_a_revocation_repeats_it(running: Running, admin: Client) -> None:
    auth = Counted(*create_role(admin, "shared"))
    with Client(running.config(), auth=auth) as client, ThreadPoolExecutor(8) as pool:
        assert not client.sys.seal_status().sealed
        assert (auth.logins, client.token) == (0, ""), "the token of the settings is not used"
        list(pool.map(client.kv.get, ["app"] * 8))
        with pytest.raises(errors.PermissionDenied):
            client.kv.get("other")
        with pytest.raises(errors.Unauthenticated):
            client.login_approle("unknown", "wrong")
        assert auth.logins == 1

        revoke(admin, client.token)
        before = admin.kv.get("app").version
        written = pool.map(lambda _: client.kv.put("app", {"key": "value"}).version, range(8))
        assert (sorted(written), auth.logins) == (list(range(before + 1, before + 9)), 2)

        revoke(admin, client.token)
        assert client.kv.get_many(["app"])[0].data

        with pytest.raises(LocalError, match="logs in by itself"):
            client.token = running.token
        with copy.copy(client) as other:
            assert other.kv.get("app").data
            assert other.token != client.token


def test_async_reads_and_watch_outlast_a_revocation(running: Running, admin: Client) -> None:
    auth = Counted(*create_role(admin, "async"))

    async def main() -> None:
        async with AsyncClient(running.config(), auth=auth) as client, asyncio.timeout(60):
            for _ in range(2):
                await asyncio.gather(*(client.kv.get("app") for _ in range(8)))
                revoke(admin, client.token)
            async with client.kv.watch(["app"]) as watch:
                events = watch.events()
                await anext(events)
                revoke(admin, client.token)
                version = admin.kv.put("app", {"key": "value"}).version
                while (await anext(events)).version != version:
                    pass
                await events.aclose()

    asyncio.run(main())
    assert auth.logins == 4


def test_watch_and_cache_outlast_the_maximum_ttl(running: Running, admin: Client) -> None:
    auth = Counted(*create_role(admin, "brief", token_ttl=2, token_max_ttl=2))
    with Client(running.config(), auth=auth) as client, CachedKv(client) as cache, client.kv.watch(["app"]) as watch:
        events = watch.events()
        assert next(events).kind is KvEventKind.STANDING
        cache.get("app")
        eventually(lambda: auth.logins >= 4, "an idle client logs in again")
        version = admin.kv.put("app", {"key": "value"}).version
        assert any(event.version == version for event in events)
        eventually(lambda: cache.get("app").version == version, "the cache has the change")


def test_single_use_secret_id_is_replaced_through_its_file(running: Running, admin: Client, tmp_path: Path) -> None:
    role_id, secret_id = create_role(admin, "once", secret_id_num_uses=1)
    (file := tmp_path / "secret-id").write_text(f"{secret_id}\n")
    with Client(running.config(), auth=AppRole(role_id, secret_id_file=file)) as client, CachedKv(client) as cache:
        cache.get("app")
        cache.get("app")
        revoke(admin, client.token)
        for read in (client.kv.get, cache.get):
            with pytest.raises(errors.Unauthenticated):
                read("app")
        file.write_text(issue_secret_id(admin, "once"))
        eventually(lambda: client.kv.get("app"), "the new secret ID is used")


def test_wrong_password_locks_nobody_out(running: Running, admin: Client, tmp_path: Path) -> None:
    admin.logical.write("auth/userpass/users/ada", {"password": "the right one", "token_policies": ["app"]})
    (file := tmp_path / "password").write_text("a wrong one")

    def fail(_: int) -> None:
        auth = Userpass("ada", password_file=file)
        with Client(running.config(), auth=auth) as client, pytest.raises(errors.Unauthenticated):
            client.kv.get("app")

    with ThreadPoolExecutor(8) as pool:  # as a service does that creates a client for each request
        list(pool.map(fail, range(16)))
    file.write_text("the right one\n")
    with Client(running.config(), auth=Userpass("ada", password_file=file)) as client:
        assert client.kv.get("app").data


@pytest.mark.parametrize("is_same", [True, False])
def test_replicas_lock_their_account_only_with_different_wrong_passwords(
    running: Running, admin: Client, *, is_same: bool
) -> None:
    name = f"replicas-{is_same}".lower()
    admin.logical.write(f"auth/userpass/users/{name}", {"password": "the right one"})
    for replica in range(8):
        forget_rejections()  # as in a new process
        with pytest.raises((errors.Unauthenticated, errors.PermissionDenied)):
            Login(Userpass(name, "wrong" if is_same else f"wrong {replica}"), running.config()).log_in()
    with nullcontext() if is_same else pytest.raises(errors.PermissionDenied, match="locked"):
        assert Login(Userpass(name, "the right one"), running.config()).log_in()["client_token"]


@pytest.mark.parametrize("has_lockout", [False, True])
def test_rejected_secret_id_is_sent_again_only_without_a_lockout(
    running: Running, admin: Client, *, has_lockout: bool
) -> None:
    mount = f"late-{has_lockout}".lower()
    admin.logical.write(f"sys/auth/{mount}", {"type": "approle"})
    if has_lockout:
        admin.logical.write(f"sys/auth/{mount}/tune", {"user_lockout_config": {"lockout_threshold": "5"}})
    admin.logical.write(f"auth/{mount}/role/web", {"role_id": "web"})
    login = Login(AppRole("web", "registered after the program's start", mount=mount), running.config())
    with pytest.raises(errors.Unauthenticated, match="is invalid"):
        login.log_in()
    admin.logical.write(
        f"auth/{mount}/role/web/custom-secret-id", {"secret_id": "registered after the program's start"}
    )
    with pytest.raises(errors.Unauthenticated, match="not sent again") if has_lockout else nullcontext():
        login.log_in()


def test_jwt_and_token_files_are_read_again(running: Running, admin: Client, tmp_path: Path) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    admin.logical.write("auth/jwt/config", {"jwt_validation_pubkeys": [public.decode()]})
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["holdfast"], "token_policies": ["app"]}
    admin.logical.write("auth/jwt/role/web", role)
    file = tmp_path / "credential"

    def sign(name: str) -> str:
        return jwt.encode(
            {"sub": name, "aud": "holdfast", "iat": time.time(), "exp": time.time() + 600}, jwt.Key.load(key, "ES256")
        )

    def create_token(name: str) -> str:
        return admin.logical.write("auth/token/create", {"display_name": name, "policies": ["app"]}).auth[
            "client_token"
        ]

    logins = Jwt("web", jwt_file=file), Kubernetes("web", jwt_file=file, mount="jwt"), TokenFile(file)
    for auth, issue in zip(logins, (sign, sign, create_token), strict=True):
        with Client(running.config(), auth=auth) as client:
            for name in ("first", "second"):
                file.write_text(issue(name))
                assert client.logical.read("auth/token/lookup-self").data["display_name"].endswith(name)
                revoke(admin, client.token)


def test_certificate_is_read_again_and_presented_for_renewals(running: Running, admin: Client, tmp_path: Path) -> None:
    authority = Authority()
    admin.logical.write("sys/auth/cert", {"type": "cert"})
    admin.logical.write("auth/cert/certs/web", {"certificate": authority.pem, "token_policies": ["app"]})
    auth = Certificate(cert_file=tmp_path / "web.crt", key_file=tmp_path / "web.key")
    serials = set()
    with Client(running.config(), auth=auth) as client:
        for _ in range(2):
            issued = authority.issue()
            (tmp_path / "web.crt").write_text("".join(issued.chain))
            (tmp_path / "web.key").write_text(issued.key_pem)
            token = eventually(lambda: client.logical.read("auth/token/lookup-self").data, "the CA is trusted")
            serials.add(token["meta"]["serial_number"])
            with client._state.keeper._connect() as logical:
                logical.write("auth/token/renew-self")
            revoke(admin, client.token)
    assert len(serials) == 2


def test_failed_login_says_why(running: Running, admin: Client) -> None:
    def broken() -> str:
        raise ValueError("s3cr3t")

    hanging = threading.Event()
    [port] = free_ports(1)
    cases = (
        (running.config(), AppRole("role", mount="nowhere"), "no auth method is enabled"),
        (running.config(), Auth("approle", {"role_id": broken}), r"credentials: ValueError\.$"),
        (running.config(timeout_s=0.2), Auth("approle", {"role_id": lambda: str(hanging.wait(60))}), "deadline"),
        (running.config(f"127.0.0.1:{port}", max_retries=0), AppRole(*create_role(admin, "away")), str(port)),
    )
    for config, auth, message in cases:
        with Client(config, auth=auth) as client, pytest.raises(errors.HoldfastError, match=message):
            client.kv.get("app")
    hanging.set()


def test_token_that_expired_during_a_suspension_is_not_sent(running: Running, admin: Client) -> None:
    offset_s = 0
    auth = AppRole(*create_role(admin, "suspended"))
    with Client(running.config(), auth=auth, clock=lambda: elapsed_s() + offset_s) as client:
        client.kv.get("app")
        revoke(admin, first := client.token)
        offset_s = 7200
        client.kv.get("app")
        assert client.token != first


def test_collected_client_stops_its_thread(running: Running, admin: Client) -> None:
    client = Client(running.config(), auth=AppRole(*create_role(admin, "dropped")))
    client.kv.get("app")
    keeper = client._state.keeper
    del client
    gc.collect()
    with pytest.raises(RuntimeError, match="closed"):
        keeper.ask()


def test_read_costs_no_more_calls_than_with_a_token(running: Running, admin: Client) -> None:
    def count_calls(client: Client) -> int:
        client.kv.get("app")
        counts = []
        for _ in range(5):
            events: list[str] = []
            sys.setprofile(lambda _frame, event, _argument, record=events.append: record(event))
            try:
                client.kv.get("app")
            finally:
                sys.setprofile(None)
            counts.append(len(events))
        return min(counts)

    config = running.config(running.cluster.addresses[0])
    with Client(config) as plain, Client(config, auth=AppRole(*create_role(admin, "counted"))) as logged_in:
        assert count_calls(logged_in) == count_calls(plain)


FORKING = """
import os, signal, sys, threading
from holdfast.client import Auth, Client

parent, is_logging_in, may_continue = os.getpid(), threading.Event(), threading.Event()

def secret_id():
    if os.getpid() == parent:
        is_logging_in.set()
        may_continue.wait()
    return sys.argv[2]

def in_child(check):
    if os.fork() == 0:
        signal.alarm(60)
        check()
        os._exit(0)
    assert os.wait()[1] == 0

def keeps_then_replaces_the_token():
    inherited = client.token
    client.kv.get("app")
    assert client.token == inherited
    client.logical.write("auth/token/revoke-self")
    client.kv.get("app")

client = Client(auth=Auth("approle", {"role_id": sys.argv[1], "secret_id": secret_id}))
reader = threading.Thread(target=client.kv.get, args=["app"])
reader.start()
is_logging_in.wait()
in_child(lambda: client.kv.get("app"))
may_continue.set()
reader.join()
in_child(keeps_then_replaces_the_token)
client.kv.get("app")
"""


def test_child_stays_logged_in_after_a_fork_during_or_after_the_login(running: Running, admin: Client) -> None:
    environment = os.environ | {
        "HOLDFAST_ADDR": running.cluster.addresses[0],
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
    }
    environment.pop("GRPC_ENABLE_FORK_SUPPORT", None)
    command = [sys.executable, "-c", FORKING, *create_role(admin, "forked")]
    subprocess.run(command, env=environment, check=True, timeout=180)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_frameworks_can_inspect_the_constructor_and_lease(kind: type) -> None:
    assert "auth" in inspect.signature(kind).parameters
    assert "on_change" in inspect.signature(kind.lease).parameters
