"""The AWS, GCP, LDAP and RabbitMQ engines, used as in Vault's guides through both CLIs and hvac."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import hvac
import pytest
from support.clients.hvac_clients import hvac_client
from support.fakes.google_cloud import google_cloud
from support.processes.command import Holdfast
from support.processes.running import Running, eventually
from support.samples.gcp import BINDINGS
from support.samples.ldap import CREATION, DELETION
from support.samples.rabbitmq import VHOSTS
from support.servers.moto_server import MotoServer, moto_server
from support.servers.slapd import BASE, MANAGER, PASSWORDS, slapd
from support.servers.vault_server import vault_command

pytestmark = pytest.mark.loopback_only

POLICY = """{
    "Version": "2012-10-17",
    "Statement": [
        {
            "Effect": "Allow",
            "Action": "ec2:Describe*",
            "Resource": "*"
        }
    ]
}
"""


@pytest.fixture(scope="module")
def aws() -> Iterator[MotoServer]:
    with moto_server() as server:
        yield server


@pytest.fixture
def client(running: Running) -> hvac.Client:
    return hvac_client(running, running.cluster.nodes[1])


def commands(running: Running, home: Path) -> dict[str, Callable[..., str]]:
    """Command runners for `holdfast` and `vault`."""

    def vault(*words: str, stdin: str = "") -> str:
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "CHECKPOINT_DISABLE": "1",
            "VAULT_TOKEN": running.token,
            "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
            "VAULT_CACERT": str(running.cluster.ca_file),
        }
        ended = subprocess.run(
            [vault_command(), *words], env=environment, input=stdin, capture_output=True, text=True, timeout=90
        )
        assert ended.returncode == 0, ended
        return ended.stdout

    holdfast = Holdfast(running, home)
    return {"holdfast": lambda *words, stdin="": holdfast("", *words, stdin=stdin), "vault": vault}


@pytest.mark.parametrize("name", ["holdfast", pytest.param("vault", marks=pytest.mark.exhaustive)])
def test_aws_iam_user_with_commands_from_vault_guides(
    running: Running, aws: MotoServer, tmp_path: Path, name: str
) -> None:
    typed = commands(running, tmp_path)[name]
    typed("secrets", "enable", "aws")
    typed("write", "aws/config/root", "access_key=AKIA...", "secret_key=secret...", "region=us-west-2")
    typed(
        "write",
        "aws/roles/ec2-readonly",
        "credential_type=iam_user",
        "policy_document=-",
        stdin=POLICY,
    )
    typed(  # no AWS request was sent so far; later ones go to this server
        "write",
        "aws/config/root",
        "access_key=AKIAEXAMPLE",
        "secret_key=s3cr3t",
        "region=us-west-2",
        f"iam_endpoint={aws.endpoint}",
        f"sts_endpoint={aws.endpoint}",
    )
    given = json.loads(typed("read", "-format=json", "aws/creds/ec2-readonly"))
    iam = aws.client("iam")
    # On a busy machine, a retry after a lost response creates an extra user.
    keys = [
        one
        for user in iam.list_users()["Users"]
        for one in iam.list_access_keys(UserName=user["UserName"])["AccessKeyMetadata"]
    ]
    [user] = [one["UserName"] for one in keys if one["AccessKeyId"] == given["data"]["access_key"]]
    assert iam.get_user_policy(UserName=user, PolicyName="ec2-readonly")["PolicyDocument"] == json.loads(POLICY)
    typed("lease", "revoke", given["lease_id"])
    typed("read", "aws/creds/ec2-readonly")  # so that the prefix has a lease even if that revocation has finished
    typed("lease", "revoke", "-prefix", "aws/creds")
    eventually(lambda: not iam.list_users()["Users"], "the user is gone")
    typed("secrets", "disable", "aws")


def test_aws_engine_with_hvac(client: hvac.Client, aws: MotoServer) -> None:
    client.sys.enable_secrets_engine("aws")
    engine: Any = client.secrets.aws
    engine.configure_root_iam_credentials(
        "AKIAEXAMPLE", "s3cr3t", region="eu-central-1", iam_endpoint=aws.endpoint, sts_endpoint=aws.endpoint
    )
    engine.configure_lease("30m", "12h")
    assert engine.read_lease_config()["data"] == {"lease": "30m0s", "lease_max": "12h0m0s"}
    engine.create_or_update_role("web", "iam_user", policy_document=json.loads(POLICY))
    engine.create_or_update_role("old", "iam_user", policy_document=json.loads(POLICY), legacy_params=True)
    engine.create_or_update_role("deploy", "assumed_role", role_arns=["arn:aws:iam::123456789012:role/deploy"])
    assert engine.list_roles()["data"]["keys"] == ["deploy", "old", "web"]
    assert engine.read_role("web")["data"]["credential_type"] == "iam_user"
    assert engine.generate_credentials("web")["lease_duration"] == 1800
    assert engine.generate_credentials("deploy", ttl="20m", endpoint="sts")["data"]["ttl"] == 1200
    client.sys.revoke_prefix("aws/creds")
    eventually(lambda: not aws.client("iam").list_users()["Users"], "the users are gone")


def test_ldap_engine_with_hvac(client: hvac.Client, tmp_path: Path) -> None:
    client.sys.enable_secrets_engine("ldap")
    engine: Any = client.secrets.ldap
    with slapd(tmp_path) as directory:
        engine.configure(
            binddn=MANAGER,
            bindpass=PASSWORDS["manager"],
            url=directory.plain,
            userdn=f"ou=people,{BASE}",
            userattr="uid",
        )
        assert engine.read_config()["data"]["schema"] == "openldap"
        engine.create_or_update_static_role("ada", username="ada", rotation_period="24h")
        first = engine.generate_static_credentials("ada")["data"]
        engine.rotate_static_credentials("ada")
        assert engine.generate_static_credentials("ada")["data"]["last_password"] == first["password"]
        client.write_data("ldap/role/web", data={"creation_ldif": CREATION, "deletion_ldif": DELETION})
        assert client.read("ldap/creds/web")["data"]["username"].startswith("v_root_web_")
        client.sys.revoke_prefix("ldap/creds")
        eventually(
            lambda: "keys" not in (client.list("sys/leases/lookup/ldap/creds") or {}).get("data", {}), "it ended"
        )


def test_gcp_and_rabbitmq_engines_with_hvac(client: hvac.Client) -> None:
    client.sys.enable_secrets_engine("gcp")
    engine: Any = client.secrets.gcp
    with google_cloud() as cloud:
        engine.configure(credentials=cloud.config()["credentials"], ttl=3600, max_ttl=7200)
        client.write_data("gcp/config", data={"endpoint": cloud.config()["endpoint"]})
        assert engine.read_config()["data"]["ttl"] == 3600
        engine.create_or_update_roleset("ci", "shop", BINDINGS, secret_type="access_token")
        assert cloud.who(engine.generate_oauth2_access_token("ci")["data"]["token"]) is not None
        engine.rotate_roleset_account_key("ci")
        engine.delete_roleset("ci")
        client.sys.disable_secrets_engine("gcp")
    client.sys.enable_secrets_engine("rabbitmq")
    queue: Any = client.secrets.rabbitmq
    queue.configure("https://mq.example.com:15671", "engine", "s3cr3t", verify_connection=False)
    queue.configure_lease(3600, 7200)
    queue.create_role("web", vhosts=VHOSTS)
    assert queue.read_role("web")["data"]["vhosts"]["/"]["read"] == ".*"
