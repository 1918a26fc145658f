"""`holdfast server -dev`, started as Vault's users and Testcontainers start it."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import hvac
import pytest
import requests
from support.processes.running import eventually

from holdfast.client import Client, ClientConfig
from holdfast.client.local.node import free_ports


@contextmanager
def dev_node(home: Path, *flags: str, program: str = "holdfast", **variables: str) -> Iterator[None]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("VAULT_", "HOLDFAST_"))}
    command = [Path(sys.executable).with_name(program), "server", *flags]
    with (home / "output").open("wb") as sink:
        node = subprocess.Popen(command, stdout=sink, stderr=sink, env=environment | variables | {"HOME": str(home)})
    try:
        yield
    finally:
        node.send_signal(signal.SIGINT)
        assert node.wait(60) == 0, (home / "output").read_text()


def exports(home: Path) -> dict[str, str]:
    eventually(lambda: "Press Ctrl-C" in (home / "output").read_text(), "the node prints its details", deadline_s=120)
    lines = (home / "output").read_text().splitlines()
    return dict(line.split("export ")[1].split("=") for line in lines if "export" in line)


def first_response(url: str) -> requests.Response:
    def attempt() -> list[requests.Response]:
        try:
            return [requests.get(url, headers={"X-Vault-Token": "chosen"}, timeout=60)]
        except requests.ConnectionError:
            return []

    return eventually(attempt, "the port opens", deadline_s=120)[0]


def test_dev_root_token_goes_to_the_token_helper(tmp_path: Path) -> None:
    helper = tmp_path / "helper"
    helper.write_text('#!/bin/sh\ncat > "$0.$1"')
    helper.chmod(0o700)
    (tmp_path / ".vault").write_text(f'token_helper = "{helper}"')
    with dev_node(tmp_path, "-dev", VAULT_DEV_LISTEN_ADDRESS=f"127.0.0.1:{free_ports(1)[0]}"):
        assert exports(tmp_path)["HOLDFAST_TOKEN"] == (tmp_path / "helper.store").read_text()
    assert not (tmp_path / ".vault-token").exists()


def test_dev_root_token_works_immediately_with_and_without_tls(tmp_path: Path) -> None:
    (tmp_path / ".vault-token").write_text("production")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with dev_node(tmp_path, "-dev", VAULT_DEV_ROOT_TOKEN_ID="chosen", VAULT_DEV_LISTEN_ADDRESS=address):
        assert first_response(f"http://{address}/v1/auth/token/lookup-self").status_code == 200
        printed = exports(tmp_path)
        assert (printed["HOLDFAST_ADDR"], printed["HOLDFAST_TOKEN"]) == (address, "chosen")
        assert (tmp_path / ".vault-token").read_text() == "chosen"
        hvac.Client(printed["VAULT_ADDR"], "chosen").secrets.kv.v2.create_or_update_secret("app", {"a": "b"})
        with Client(ClientConfig.from_environment({"VAULT_ADDR": printed["VAULT_ADDR"]}, home=tmp_path)) as client:
            assert client.kv.get("app").data == {"a": "b"}
        with Client(ClientConfig.from_environment(printed)) as client:
            accessors = (client.logical.list("auth/token/accessors").data or {})["keys"]
            assert len(accessors) == 1, "the generated token is revoked"
    assert (tmp_path / ".vault-token").read_text() == "production"


def test_dev_tls_accepts_only_tls_and_the_other_flags_apply(tmp_path: Path) -> None:
    port = free_ports(1)[0]
    flags = ("-dev-tls", f"-dev-tls-cert-dir={tmp_path}", "-dev-kv-v1", "-dev-no-store-token", "-log-level=INFO")
    with dev_node(tmp_path, *flags, f"-port={port}"):
        printed = exports(tmp_path)
        assert printed["VAULT_CACERT"] == str(tmp_path / "vault-ca.pem")
        client = hvac.Client(printed["VAULT_ADDR"], printed["HOLDFAST_TOKEN"], verify=printed["VAULT_CACERT"])
        client.secrets.kv.v1.create_or_update_secret("app", {"a": "b"})
        assert client.secrets.kv.v1.read_secret("app")["data"] == {"a": "b"}
        assert requests.get(f"http://127.0.0.1:{port}/v1/sys/health", timeout=60).status_code == 400
    assert not (tmp_path / ".vault-token").exists()
    assert "ready" in (tmp_path / "output").read_text()


@pytest.mark.parametrize(
    ("command", "mode"),
    [
        ("holdfast", {"enabled": True, "strict_rules": True}),
        ("holdfast -dev-vault-mode -dev-strict-rules=false", {"enabled": True}),
        ("holdfastd -dev-vault-mode=false -dev-strict-rules", {"enabled": False, "strict_rules": True}),
        ("holdfast-vault", {"enabled": True}),
    ],
)
def test_mode_is_on_unless_a_flag_turns_it_off(tmp_path: Path, command: str, mode: dict[str, bool]) -> None:
    program, *flags = command.split()
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with dev_node(
        tmp_path, *flags, "-dev", "-dev-root-token-id=chosen", f"-dev-listen-address={address}", program=program
    ):
        assert first_response(f"http://{address}/v1/sys/config/vault-mode").json()["data"] == mode
