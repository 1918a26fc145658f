"""A real Vault that stores its data in a real Consul: the rehearsal, the cutover and the way back."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import configured, running_cluster
from support.pytest_plugins.prerequisites import require
from support.servers.consul_server import TOKEN, Consul, consul_server
from support.servers.moto_server import ENVIRONMENT, REGION, moto_server
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, RaftVault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

SAME_TTLS = configured(default_lease_ttl="768h", max_lease_ttl="8760h")
PRODUCTION = """
cluster_name = "production-vault"
api_addr = "https://127.0.0.1:{port}"
cluster_addr = "https://127.0.0.1:{cluster_port}"
storage "consul" {{
  address = "{consul}"
  token = "{token}"
  path = "{path}"
  ha_enabled = "true"
  consistency_mode = "strong"
  max_parallel = "128"
}}
{seal}
listener "tcp" {{
  address = "127.0.0.1:{port}"
  cluster_address = "127.0.0.1:{cluster_port}"
  tls_cert_file = "{directory}/vault.crt"
  tls_key_file = "{directory}/vault.key"
  tls_min_version = "tls12"
  tls_cipher_suites = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"
}}
log_level = "INFO"
log_format = "json"
default_lease_ttl = "768h"
max_lease_ttl = "8760h"
ui = true
disable_mlock = true
"""


class ConsulVault(RaftVault):
    def __init__(self, directory: Path, consul: Consul, path: str, seal: str) -> None:
        super().__init__(directory, seal, "file")
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=vault -addext subjectAltName=IP:127.0.0.1"
        command = [require("openssl"), *request.split(), "-keyout", "vault.key", "-out", "vault.crt"]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
        self.url = self.url.replace("http:", "https:")
        self.ca_file = self._http.verify = str(directory / "vault.crt")
        port, cluster_port = self._ports
        storage = {"consul": consul.address, "token": TOKEN, "path": path}
        text = PRODUCTION.format(port=port, cluster_port=cluster_port, seal=seal, directory=directory, **storage)
        self.config_file.write_text(text)

    def shut_down(self) -> None:
        """Stop gracefully, which releases the leader's lock in Consul."""
        self._process.terminate()
        self._process.wait(120)

    @property
    def environment(self) -> dict[str, str]:
        return {"VAULT_ADDR": self.url, "VAULT_TOKEN": self.token, "VAULT_CACERT": self.ca_file}


@contextlib.contextmanager
def consul_vault(directory: Path, path: str, seal: str = "") -> Iterator[tuple[Consul, ConsulVault]]:
    with consul_server(directory) as consul, contextlib.closing(ConsulVault(directory, consul, path, seal)) as vault:
        try:
            vault.start(vault_command())
            vault.write("sys/mounts/kv", type="kv")
            vault.write("kv/db", password="first")
            yield consul, vault
        finally:
            vault.stop()


def test_export_and_snapshot_are_interchangeable_and_later_writes_are_detected(tmp_path: Path) -> None:
    export, snapshot = tmp_path / "export.json", tmp_path / "consul.snap"
    with consul_vault(tmp_path, "teams/eu 1") as (consul, vault), running_cluster(1, SAME_TTLS) as running:
        vault.write("kv/core/seal-config", name="of a record that marks a Vault")
        vault.write("identity/oidc/config", issuer="https://id.example")  # its record's name ends with a slash
        export.write_bytes(consul.run("kv", "export"))
        consul.run("snapshot", "save", snapshot)
        holdfast, keys = Holdfast(running, **vault.environment, **consul.environment), "\n".join(vault.keys)
        command = f"migrate vault-snapshot -verify {snapshot}"
        assert "set CONSUL_HTTP_ADDR" in holdfast(command, stdin=keys, code=1, CONSUL_HTTP_ADDR="")
        assert "CONSUL_HTTP_TOKEN" in holdfast(command, stdin=keys, code=1, CONSUL_HTTP_TOKEN="")
        assert "one of 'teams/eu 1/'" in holdfast(command, "-consul-path=vault", stdin=keys, code=1)
        assert holdfast.json("read sys/import")["data"]["state"] == "none"

        planned = holdfast.json(f"migrate vault-snapshot -dry-run {export}", stdin=keys)
        assert holdfast.json(command, stdin=keys)["imported"] == planned["imported"]
        assert holdfast("read -field=password kv/db") == "first"
        assert holdfast("read -field=issuer identity/oidc/config") == "https://id.example"
        vault.write("kv/db", password="second")
        report = holdfast(f"migrate verify -snapshot={snapshot}", stdin=keys, code=2)
        assert "kv/db: changed in Vault after the snapshot" in report


@pytest.fixture
def kms_seal(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    with moto_server() as aws:
        yield f"""seal "awskms" {{
          region = "{REGION}"
          kms_key_id = "{aws.client("kms").create_key()["KeyMetadata"]["Arn"]}"
          endpoint = "{aws.endpoint}"
          access_key = "{ENVIRONMENT["AWS_ACCESS_KEY_ID"]}"
          secret_key = "{ENVIRONMENT["AWS_SECRET_ACCESS_KEY"]}"
        }}"""


@pytest.mark.exhaustive
@pytest.mark.parametrize("form", ["snapshot", "export"])
def test_production_configuration_there_and_back(tmp_path: Path, kms_seal: str, form: str) -> None:
    file, log = tmp_path / "final", tmp_path / "audit.log"
    with (
        consul_vault(tmp_path, "vault/", kms_seal) as (consul, vault),
        running_cluster(1, SAME_TTLS) as running,
        contextlib.closing(Api.of_cluster(running)) as cluster,
    ):
        vault.write("sys/policies/acl/app", policy='path "kv/*" { capabilities = ["read"] }')
        kept, revoked = (vault.write("auth/token/create", policies=["app"])["auth"]["client_token"] for _ in range(2))
        vault.write("sys/audit/file", type="file", options={"file_path": str(log)})
        vault.read("kv/db", token=kept)
        if form == "export":
            file.write_bytes(consul.run("kv", "export", "vault/"))
        else:
            consul.run("snapshot", "save", file)

        holdfast = Holdfast(running, **vault.environment, **consul.environment)
        assert "Ready" in holdfast(f"migrate rehearse -config={vault.config_file} {file} {log}")
        assert "Passed" in holdfast(f"migrate preflight -seal-config={vault.config_file} {file}")
        holdfast(f"migrate vault-snapshot -verify -seal-config={vault.config_file} {file}")
        vault.shut_down()
        holdfast("migrate activate -yes")
        assert cluster.read("kv/db", token=kept) == {"password": "first"}
        cluster.write("kv/db", password="second")
        cluster.write("auth/token/revoke", token=revoked)

        holdfast("migrate deactivate -yes")
        saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        vault.config_file.write_text(vault.config_file.read_text() + "raw_storage_endpoint = true")
        vault.start(vault_command())
        result = saved.command(vault, **vault.environment)
        assert result.code == 3, result  # the cluster's own root token stays behind
        assert vault.read("kv/db", token=kept) == {"password": "second"}
        assert vault.request("GET", "kv/db", token=revoked).status_code == 403
