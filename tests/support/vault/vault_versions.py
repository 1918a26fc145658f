"""Real Vaults of several versions, and upgrades between them. CI has only 1.1 and 1.21."""

import base64
import contextlib
import json
import tempfile
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import require
from support.servers.consul_server import TOKEN, Consul, consul_server
from support.vault.vault_snapshots import Api, RaftVault

from holdfast.common.migration.versions import TESTED_IMPORTS, TESTED_ROLLBACKS, format_number

VERSIONS = tuple(map(format_number, TESTED_IMPORTS))
OLDEST = VERSIONS[0]
ROLLBACK_TARGETS = [
    pytest.param(version, marks=() if version == "1.21" else pytest.mark.exhaustive)
    for version in map(format_number, TESTED_ROLLBACKS)
]


def vault_program(version: str) -> str:
    """Return the path of a version's binary. Skips the test if it is absent."""
    return require("vault" if version == "1.21" else f"vault-{version}")


def is_oldest(api: Api) -> bool:
    """Return whether a server is Vault 1.1, which lacks static roles, identity tokens and much else."""
    return isinstance(api, VersionedVault) and api.version == OLDEST


def ec_key(api: Api) -> dict[str, object]:
    """Return the PKI parameters for an EC key. The oldest Vault has no default size."""
    return {"key_type": "ec", "key_bits": 256} if is_oldest(api) else {"key_type": "ec"}


class VersionedVault(RaftVault):
    """A node that stores its data in Raft, or in Consul if it has one."""

    def __init__(self, directory: Path, version: str, consul: Consul | None, settings: str) -> None:
        self.version = version
        self.consul = consul
        super().__init__(directory, "", "consul" if consul else "raft", settings)

    @property
    def environment(self) -> dict[str, str]:
        return {"VAULT_ADDR": self.url, "VAULT_TOKEN": self.token} | (self.consul.environment if self.consul else {})

    def storage_settings(self, storage: str) -> str:
        if self.consul is None:
            return super().storage_settings(storage)
        return f'{{ address = "{self.consul.address}"\n token = "{TOKEN}" }}'

    def save_snapshot(self, file: Path) -> Path:
        if self.consul is None:
            return super().save_snapshot(file)
        file.write_bytes(self.consul.run("kv", "export", "vault/"))
        return file

    def stop(self) -> None:
        if self.consul and self._process:  # a killed leader would keep its lock in Consul
            self._process.terminate()
            self._process.wait(120)
        super().stop()

    def restart(self) -> None:
        self.stop()
        self.start(vault_program(self.version))

    def upgrade(self, version: str) -> None:
        if version != self.version:
            self.version = version
            self.restart()

    @contextlib.contextmanager
    def recovery_mode(self) -> Iterator[Api]:
        """Run in recovery mode until the block ends. The client has the recovery token."""
        self.stop()
        self.launch(vault_program(self.version), "-recovery", probe="sys/generate-recovery-token/attempt")
        try:
            attempt = self.write("sys/generate-recovery-token/attempt")
            for key in self.keys[:2]:
                result = self.write("sys/generate-recovery-token/update", key=key, nonce=attempt["nonce"])
            encoded = base64.b64decode(result["encoded_token"] + "==")
            token = bytes(a ^ b for a, b in zip(encoded, attempt["otp"].encode(), strict=True)).decode()
            with contextlib.closing(Api(self.url, token)) as api:
                eventually(lambda: api.request("LIST", "sys/raw/core").ok, "Vault serves its storage")
                yield api
        finally:
            self.stop()

    def backdate_leases(self, folder: str, age: timedelta) -> None:
        """Make the stored leases of an API path older, as if Vault were stopped for that long."""
        for name in self.list(f"sys/raw/sys/expire/id/{folder}"):
            path = f"sys/raw/sys/expire/id/{folder}/{name}"
            lease = json.loads(self.read(path)["value"])
            for field in ("issue_time", "expire_time", "last_renewal_time"):
                if (time := datetime.fromisoformat(lease[field])).year > 1:
                    lease[field] = (time - age).isoformat()
            self.write(path, value=json.dumps(lease))


@contextlib.contextmanager
def vault_of(version: str, settings: str = "", *, on_consul: bool = False) -> Iterator[VersionedVault]:
    """Yield an initialized and unsealed Vault. The oldest has no Raft storage, so it always uses Consul."""
    program = vault_program(version)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-test-")))
        consul = stack.enter_context(consul_server(directory)) if on_consul or version == OLDEST else None
        vault = stack.enter_context(contextlib.closing(VersionedVault(directory, version, consul, settings)))
        stack.callback(vault.stop)
        vault.start(program)
        yield vault
