"""The agent's login request for each auto-auth method. Nothing is sent."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from holdfast.client.agent.login import _METHODS, AutoAuth
from holdfast.client.agent.settings import Method
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError


def sent(type_: str, **config: Any) -> tuple[str, dict[str, str]]:
    login = AutoAuth(Method(type_, type_, config=config), ClientConfig())
    return login._data(login, config)


@pytest.mark.parametrize(
    ("type_", "config", "path", "data"),
    [
        ("approle", {"role_id_file_path": "FILE"}, "login", {"role_id": "s3cr3t"}),
        ("jwt", {"path": "FILE", "role": "web"}, "login", {"role": "web", "jwt": "s3cr3t"}),
        ("azure", {"path": "FILE", "role": "web"}, "login", {"role": "web", "jwt": "s3cr3t"}),
        ("kubernetes", {"token_path": "FILE", "role": "web"}, "login", {"role": "web", "jwt": "s3cr3t"}),
        ("ldap", {"username": "ada", "password_file_path": "FILE"}, "login/ada", {"password": "s3cr3t"}),
        ("github", {"token_file_path": "FILE"}, "login", {"token": "s3cr3t"}),
        ("cert", {"name": "web"}, "login", {"name": "web"}),
    ],
)
def test_login_sends_credentials_from_files(
    tmp_path: Path, type_: str, config: dict[str, str], path: str, data: dict[str, str]
) -> None:
    file = tmp_path / "file"
    file.write_text("\ufeffs3cr3t\n")
    given = {name: str(file) if value == "FILE" else value for name, value in config.items()}
    assert sent(type_, **given) == (path, data)


def test_deleted_credential_file_is_cached(tmp_path: Path) -> None:
    role, secret = tmp_path / "role", tmp_path / "secret"
    role.write_text("r")
    config = {"role_id_file_path": str(role), "secret_id_file_path": str(secret)}
    login = AutoAuth(Method("approle", "approle", config=config), ClientConfig())
    data = _METHODS["approle"][0]
    with pytest.raises(LocalError, match="does not exist yet"):
        data(login, config)
    secret.write_text("one")
    for _ in range(2):
        assert data(login, config)[1]["secret_id"] == "one"
        assert not secret.exists()
    secret.write_text("two")
    assert data(login, config)[1]["secret_id"] == "two"


def test_aws_iam_login_signs_request() -> None:
    path, data = sent("aws", role="web", access_key="AKIAEXAMPLE", secret_key="x", header_value="vault.example")
    headers = json.loads(base64.b64decode(data["iam_request_headers"]))
    assert (path, data["role"], headers["X-Vault-AWS-IAM-Server-ID"]) == ("login", "web", "vault.example")
    with pytest.raises(LocalError, match="iam"):
        sent("aws", type="ec2")
