"""A project with three environments on a running cluster, for the tests of `holdfast.toml`."""

import json
import uuid
from collections.abc import Iterator, Mapping
from contextlib import chdir, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.processes.running import Running

from holdfast.client import Client

APPROVAL = 'control_group = { factor "f" { identity { group_names = ["approvers"]\n approvals = 1 } } }'


@dataclass(frozen=True)
class Shop:
    """Secrets in a folder of their own, and a project file in the working directory."""

    client: Client
    name: str

    def path(self, layer: str) -> str:
        return f"secret/{self.name}/{layer}"

    def put(self, layer: str, data: Mapping[str, Any]) -> None:
        self.client.kv.put(f"{self.name}/{layer}", data)

    def get(self, layer: str) -> dict[str, Any] | None:
        return self.client.kv.get(f"{self.name}/{layer}").data

    def describe(self, **environments: str) -> None:
        """Write the project file. Each value lists layers, as names in the folder or as whole paths."""
        lines = [
            f"{name} = {json.dumps([layer if '/' in layer else self.path(layer) for layer in layers.split()])}"
            for name, layers in environments.items()
        ]
        Path("holdfast.toml").write_text("\n".join(["[environments]", *lines]))

    def set_policy(self, rules: Mapping[str, str]) -> None:
        """Allow reading and listing the folder, except as `rules` say for paths such as "data/prod"."""
        allowed = 'capabilities = ["read", "list"]'
        blocks = []
        for path, rule in {"data/*": allowed, "metadata/*": allowed, "subkeys/*": allowed, **rules}.items():
            route, _, layer = path.partition("/")
            blocks.append(f'path "secret/{route}/{self.name}/{layer}" {{ {rule} }}')
        self.client.logical.write(f"sys/policies/acl/{self.name}", {"policy": "\n".join(blocks)})

    def log_in(self, rules: Mapping[str, str] | None = None) -> str:
        """Return the token of an ordinary login with `set_policy`'s policy."""
        self.set_policy(rules or {})
        write = self.client.logical.write
        if "shop/" not in (self.client.logical.read("sys/auth").data or {}):
            write("sys/auth/shop", {"type": "approle"})
        write(f"auth/shop/role/{self.name}", {"policies": self.name, "role_id": self.name})
        secret_id = (write(f"auth/shop/role/{self.name}/secret-id").data or {})["secret_id"]
        login = write("auth/shop/login", {"role_id": self.name, "secret_id": secret_id})
        return str((login.auth or {})["client_token"])


@contextmanager
def open_shop(running: Running, directory: Path) -> Iterator[Shop]:
    """Work in `directory`, with the environments dev, staging and prod."""
    with chdir(directory), running.client() as client:
        project = Shop(client, f"shop-{uuid.uuid4().hex[:8]}")
        project.put("common", {"LOG": "info", "DB": "common-db", "TF_VAR_region": "eu"})
        project.put("staging", {"DB": "staging-db", "FEATURE": "new-checkout"})
        project.put("live", {"LOG": "warn"})
        project.put("prod", {"DB": "prod-db"})
        project.describe(dev="common", staging="common staging", prod="common live prod")
        yield project
