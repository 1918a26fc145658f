"""The test plugins, built from tests/plugins. They are one program, whose file name selects its role."""

import hashlib
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import requests
from support.pytest_plugins.prerequisites import require

SECRETS, AUTH, DATABASE = "test-secrets", "test-auth", "test-database"


def install(directory: Path, name: str, program: str = "vault-test-plugin") -> str:
    """Copy a plugin into a plugin directory under `name`, and return its SHA-256."""
    source = require(program)
    directory.mkdir(mode=0o755, parents=True, exist_ok=True)
    path = Path(shutil.copyfile(source, directory / name))
    path.chmod(0o755)
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


class FileDatabase:
    """The database of the test plugin. It starts with an administrator and the users "static" and "keyed"."""

    ROOT_PASSWORD = "first r00t+phrase"

    def __init__(self, file: Path) -> None:
        self.file = file
        self.details = {"file": str(file), "username": "admin", "password": self.ROOT_PASSWORD}
        file.write_text(json.dumps({"admin": {"password": self.ROOT_PASSWORD}, "static": {}, "keyed": {}}))

    @property
    def users(self) -> dict[str, Any]:
        return json.loads(self.file.read_text())

    @property
    def dynamic_users(self) -> set[str]:
        return {name for name in self.users if name.startswith("v-")}

    @contextmanager
    def failing(self, switches: str) -> Iterator[None]:
        """Make calls fail as tests/plugins/database.go describes."""
        file = Path(f"{self.file}.fail")
        file.write_text(switches)
        try:
            yield
        finally:
            file.unlink()


class Api:
    """Vault's HTTP API on one server."""

    def __init__(self, url, token, verify=True):
        self.url, self.token, self.verify = url, token, verify

    def send(self, method, path, data=None, *, token=None, headers=None, params=None, body=None):
        headers = {"X-Vault-Token": self.token if token is None else token, **(headers or {})}
        content = {"json": data, "data": body, "params": params, "headers": headers}
        url = f"{self.url}/v1/{path}"
        return requests.request(method, url, **content, verify=self.verify, timeout=60, allow_redirects=False)

    def __call__(self, method, path, data=None, **more):
        response = self.send(method, path, data, **more)
        assert response.ok, response.text
        return response.json() if response.content else None


def assert_same(of_holdfast, of_vault):
    """Compare two lists of observations, and show every difference."""
    pairs = zip(of_holdfast, of_vault, strict=True)
    differences = "\n".join(f"Holdfast: {got}\nVault:    {wanted}" for got, wanted in pairs if got != wanted)
    assert not differences, differences
