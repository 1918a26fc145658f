"""What `upgrade-check` says about cloud identities, CRLs, groups and Azure variables of the previous release."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml
from support.fakes.issuer import Issuer
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import Authority
from support.processes.command import Holdfast
from support.processes.running import configured, running_cluster
from support.released import LAST_RELEASE, install
from support.sample_plugins import binary as plugins

from holdfast.client.sync import Client

pytestmark = pytest.mark.slow


def write_group_without_alias(client: Client) -> None:
    """Give the group `ended` a member, and delete its alias. The group `kept` keeps both."""
    signer = Issuer()
    client.logical.write("sys/auth/sso", {"type": "jwt"})
    client.logical.write("auth/sso/config", {"jwt_validation_pubkeys": [signer.pem()]})
    role = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "ann", "groups_claim": "groups"}
    client.logical.write("auth/sso/role/staff", role)
    accessor = client.logical.read("sys/auth").data["sso/"]["accessor"]
    aliases = {}
    for name in ("kept", "ended"):
        group = client.logical.write("identity/group", {"name": name, "type": "external"}).data["id"]
        alias = {"name": name, "mount_accessor": accessor, "canonical_id": group}
        aliases[name] = client.logical.write("identity/group-alias", alias).data["id"]
    now_s = int(datetime.now(UTC).timestamp())
    signed = signer.token(sub="ann", groups=[*aliases], iat=now_s, nbf=now_s, exp=now_s + 600)
    client.logical.write("auth/sso/login", {"role": "staff", "jwt": signed})
    client.logical.delete(f"identity/group-alias/id/{aliases['ended']}")


def write_crls(client: Client) -> None:
    crl = Authority("Office", datetime.now(UTC)).revoke()
    client.logical.write("sys/auth/cert", {"type": "cert"})
    client.logical.write("auth/cert/crls/uploaded", {"crl": crl})
    with stub_http_server(lambda _: (200, crl.encode())) as url:
        client.logical.write("auth/cert/crls/fetched", {"url": url})
        client.logical.write("auth/cert/crls/closed", {"url": url, "fail_open": False})


def mount_plugins(client: Client, directory: Path) -> None:
    """Use a binary plugin of each kind in the root namespace and in `team`."""
    for kind, name in (("secret", plugins.SECRETS), ("auth", plugins.AUTH), ("database", plugins.DATABASE)):
        entry = {"command": name, "sha256": plugins.install(directory / "plugins", name)}
        client.logical.write(f"sys/plugins/catalog/{kind}/{name}", entry)
    connection = {"plugin_name": plugins.DATABASE, **plugins.FileDatabase(directory / "users").details}
    connection["other_details"] = {"file": connection.pop("file")}
    built_in = {"plugin_name": "postgresql-database-plugin", "connection_url": "postgresql://127.0.0.1/app"}
    for namespace in ("", "team/"):
        client.logical.write(f"{namespace}sys/mounts/s", {"type": plugins.SECRETS})
        client.logical.write(f"{namespace}sys/auth/a", {"type": plugins.AUTH})
        client.logical.write(f"{namespace}sys/mounts/db", {"type": "database"})
        client.logical.write(f"{namespace}db/config/binary", connection)
        client.logical.write(f"{namespace}db/config/built-in", {**built_in, "verify_connection": False})


def test_a_lost_cloud_identity_fails_the_check_until_the_namespace_is_listed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def prepare(cluster) -> None:
        (tmp_path / "plugins").mkdir(0o755)
        configured(plugin_directory=str(tmp_path / "plugins"), plugin_allow_node_user=True)(cluster)
        install(cluster.nodes[0], LAST_RELEASE)

    with running_cluster(1, prepare) as running:

        def check(*flags: str, code: int) -> dict[str, list[str]]:
            command = "operator upgrade-check -format=json"
            report = json.loads(Holdfast(running)(command, *flags, code=code))
            return {result["area"]: result["outages"] + result["affected"] for result in report["results"]}

        running.set_vault_mode(enabled=True)
        with running.client() as client:
            client.logical.write("sys/namespaces/team", {})
            for namespace in ("", "team/"):
                client.logical.write(f"{namespace}sys/mounts/aws", {"type": "aws"})
                client.logical.write(f"{namespace}aws/roles/session", {"credential_type": "session_token"})
            for tenant in ("node", "mount"):
                client.logical.write(f"sys/auth/{tenant}", {"type": "azure"})
                client.logical.write(f"auth/{tenant}/config", {"tenant_id": tenant, "resource": "vault"})
            write_group_without_alias(client)
            write_crls(client)
            mount_plugins(client, tmp_path)

        monkeypatch.setenv("AZURE_TENANT_ID", "node")
        found = check(code=1)
        binary = {"team/s/", "team/auth/a/", "team/db/config/binary"}
        assert set(found["lost cloud identity"]) == {"team/aws/", *binary}
        assert set(found["plugins in namespaces"]) == binary
        assert found["external groups"] == ["identity/group/name/ended"]
        assert found["overdue CRLs"] == ["auth/cert/crls/fetched"]
        assert found["Azure variables"] == ["auth/mount/config: tenant_id replaces AZURE_TENANT_ID"]

        file = running.cluster.nodes[0].config_file
        copy = file.with_name("next.yaml")
        copy.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | {"cloud_identity_namespaces": ["team"]}))
        copy.chmod(file.stat().st_mode)
        assert check(f"-config={copy}", code=0)["lost cloud identity"] == []
