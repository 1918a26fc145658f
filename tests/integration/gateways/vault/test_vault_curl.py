"""Vault's API through curl, against real nodes: headers, bodies, lists, files and status codes."""

import json
import secrets
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.processes.running import Running
from support.pytest_plugins.prerequisites import require

pytestmark = pytest.mark.recommended_mode

Curl = Callable[..., tuple[int, str]]


@pytest.fixture
def curl(running: Running) -> Curl:
    """Request a path below /v1/ with curl, and return the status and the body.

    Each request has an ID, so that the node can retry it across a leader change.
    """
    [address] = running.cluster.addresses[:1]

    def run(path: str, *arguments: str, token: str = running.token) -> tuple[int, str]:
        command = [require("curl"), "-sS", "--cacert", str(running.cluster.ca_file), "-w", "\n%{http_code}", *arguments]
        header = [
            "-H",
            f"X-Holdfast-Request-Id: {secrets.token_hex(16)}-1",
            *(["-H", f"X-Vault-Token: {token}"] if token else []),
        ]
        said = subprocess.run(
            [*command, *header, f"https://{address}/v1/{path}"], capture_output=True, text=True, check=True
        )
        body, _, status = said.stdout.rpartition("\n")
        return int(status), body

    return run


def data(answer: tuple[int, str]) -> Any:
    assert answer[0] == 200, answer
    return json.loads(answer[1])["data"]


def test_json_and_form_writes_and_both_list_methods(curl: Curl) -> None:
    assert data(curl("secret/data/app", "-d", '{"data": {"a": "1"}}'))["version"] == 1
    assert curl("cubbyhole/x", "-X", "PUT", "-d", "user=admin", "-d", "pass=a b") == (204, "")
    assert data(curl("cubbyhole/x")) == {"user": "admin", "pass": "a b"}
    assert data(curl("secret/metadata", "-X", "LIST")) == data(curl("secret/metadata/?list=true")) == {"keys": ["app"]}
    assert curl("secret/data/nothing") == (404, '{"errors":[]}')
    assert curl("secret/data/app", "-X", "DELETE")[0] == 204


def test_token_headers_and_missing_token(curl: Curl, running: Running) -> None:
    path = "auth/token/lookup-self"
    assert data(curl(path, "-H", f"Authorization: Bearer {running.token}", token=""))["id"] == running.token
    assert data(curl("auth/token/lookup", "-d", f"token={running.token}"))["id"] == running.token
    assert data(curl("auth/token/lookup"))["policies"] == ["root"]
    assert curl("sys/leases/lookup/nowhere", "-X", "LIST")[0] == 404
    status, body = curl(path, token="")
    assert status == 403
    assert json.loads(body)["errors"][0].startswith("permission denied")


def test_missing_resource_returns_error_status(curl: Curl) -> None:
    assert curl("nowhere/at/all")[0] == 404
    assert curl("secret/data/app", "-X", "TRACE")[0] == 405
    assert curl("sys/mounts/db", "-d", '{"type": "nomad"}')[0] == 400
    status, body = curl("sys/raw/core/keyring")  # clients treat a 404 as an empty response
    assert (status, "this path is not supported" in body) == (405, True)


def test_prometheus_scrapes_with_a_token(curl: Curl) -> None:
    accept = ("-H", "Accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5")
    for asked in (curl("sys/metrics?format=prometheus"), curl("sys/metrics", *accept)):
        assert asked[0] == 200
        assert "\nholdfast_sealed 0.0\n" in asked[1]
    assert json.loads(curl("sys/metrics")[1])["Gauges"]
    assert curl("sys/metrics", token="")[0] == 403


def test_snapshot_archive_ends_like_vault_archive(curl: Curl, tmp_path: Path) -> None:
    assert curl("sys/storage/raft/snapshot", "-o", str(tmp_path / "state.snap")) == (200, "")
    with tarfile.open(tmp_path / "state.snap") as archive:
        assert archive.getnames()[-1] == "SHA256SUMS.sealed"


@pytest.mark.parametrize("name", ["lookup", "lookup-self", "lookup-accessor"])
def test_secret_named_like_a_token_lookup_is_unchanged(curl: Curl, running: Running, name: str) -> None:
    assert curl(f"cubbyhole/auth/token/{name}", "-d", '{"a": "1"}') == (204, "")
    assert data(curl(f"cubbyhole/auth/token/{name}")) == {"a": "1"}
    path = f"secret/data/auth/token/{name}"
    assert "id" not in data(curl(path, "-d", '{"data": {"a": "1"}}'))
    assert [set(data(curl(path))) for _ in range(3)] == [{"data", "metadata"}] * 3
    assert data(curl("auth/token/lookup-self"))["id"] == running.token


def test_self_paths_ignore_a_token_parameter(curl: Curl) -> None:
    creation = curl("auth/token/create", "-d", '{"policies": ["default"], "ttl": "1h"}')
    token = json.loads(creation[1])["auth"]["client_token"]
    assert data(curl("auth/token/lookup-self?token=other", token=token))["id"] == token
    renewal = curl("auth/token/renew-self", "-d", '{"token": "other"}', token=token)
    assert json.loads(renewal[1])["auth"]["client_token"] == token
