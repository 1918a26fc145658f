"""The runbook in docs/operations/aws-regions.md, with the AWS CLI and two real clusters."""

import json
import re
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from support.manual.administrator import expire_login, log_in
from support.manual.logins import as_root
from support.manual.runbooks import Terminal, block
from support.processes.running import Running, configured, eventually, running_cluster

pytestmark = pytest.mark.slow

SECRET = {"SecretId": "shop/db"}


class Region:
    """A cluster as the runbook's shell and an application see it."""

    def __init__(self, terminal: Terminal, cluster_name: str, name: str, running: Running) -> None:
        self.name = name
        self.running = running
        self.node = running.cluster.nodes[0]
        self.endpoint = f"https://{self.node.api_address}"
        self.aws: Any = None
        terminal.add(cluster_name, running, self.node, running.token)
        self._variables = terminal.folder / f"{cluster_name}.env"
        with self._variables.open("a") as file:
            file.write(f"export AWS_ENDPOINT_URL_SECRETS_MANAGER={self.endpoint}\n")
            file.write(f"export AWS_CA_BUNDLE={running.cluster.ca_file}\n")
            file.write(f"export AWS_DEFAULT_REGION={name} AWS_EC2_METADATA_DISABLED=true\n")

    def log_in(self) -> str:
        token = log_in(self.running)
        with self._variables.open("a") as file:
            file.write(f"export HOLDFAST_TOKEN={token}\n")
        return token

    def connect(self, key_file: Path) -> None:
        credentials = {name.lower(): value for name, value in re.findall(r"(\w+)=(\w+)", key_file.read_text())}
        self.aws = boto3.session.Session(region_name=self.name, **credentials).client(
            "secretsmanager",
            endpoint_url=self.endpoint,
            verify=str(self.running.cluster.ca_file),
            config=Config(retries={"total_max_attempts": 1}),
        )

    def password(self) -> str | None:
        try:
            return json.loads(self.aws.get_secret_value(**SECRET)["SecretString"])["password"]
        except ClientError, BotoCoreError:
            return None

    def wait_for_rotation(self, previous: str) -> str:
        eventually(lambda: self.password() not in (None, previous), "the secret is rotated", every_s=0.5)
        return eventually(self.password, "the new value is readable")

    def status(self) -> dict[str, Any]:
        with self.running.client() as client:
            return client.logical.read("sys/replication/performance/status").data


def check_replication(primary: Region, replica: Region, password: str) -> None:
    def is_in_sync() -> bool:
        return primary.aws.describe_secret(**SECRET)["ReplicationStatus"] == [
            {"Region": replica.name, "Status": "InSync"}
        ]

    eventually(is_in_sync, "the replica is in sync", every_s=0.5)
    eventually(lambda: replica.password() == password, "the replica serves the value", every_s=0.5)
    for region in (primary, replica):
        secret = region.aws.describe_secret(**SECRET)
        assert (secret["PrimaryRegion"], secret["KmsKeyId"]) == (primary.name, "alias/shop")
        assert secret["RotationRules"] == {"AutomaticallyAfterDays": 30}
        versions = region.aws.list_secret_version_ids(**SECRET)["Versions"]
        assert {version["KmsKeyIds"][0].rpartition(":")[2] for version in versions} == {"key/shop"}


def test_secret_with_key_rotation_and_replica_fails_over_and_back(tmp_path: Path) -> None:
    terminal = Terminal(tmp_path)

    def run(name: str) -> None:
        terminal.run(block("functions", "aws-regions") + block(name, "aws-regions"))

    with (
        running_cluster(1, configured(aws={"region": "eu-west-2", "replicas_only": True})) as first,
        running_cluster(1, configured(aws={"region": "eu-west-3", "replicas_only": True})) as second,
    ):
        london = Region(terminal, "london", "eu-west-2", first)
        paris = Region(terminal, "paris", "eu-west-3", second)
        token = london.log_in()
        with as_root("operations/aws-regions", second.token):
            run("setup")
        expire_login(first, token)
        for region in (london, paris):
            eventually(region.log_in, "the administrator logs in")
            region.connect(tmp_path / "access-key.env")
        password = london.wait_for_rotation("initial")
        check_replication(london, paris, password)

        london.node.kill()
        assert paris.password() == password
        run("failover")
        paris.aws.rotate_secret(**SECRET)
        password = paris.wait_for_rotation(password)

        first.restart([london.node])
        check_replication(paris, london, password)
        run("demote")
        eventually(lambda: london.status()["lag_entries"] == 0, "london has every write")
        run("failback")
        london.aws.rotate_secret(**SECRET)
        check_replication(london, paris, london.wait_for_rotation(password))

        with second.client() as client:
            accessor = client.logical.list("auth/token/accessors").data["keys"][-1]
            client.logical.write("auth/token/revoke-accessor", {"accessor": accessor})
        for region in (london, paris):
            with pytest.raises(ClientError, match="UnrecognizedClientException"):
                region.aws.get_secret_value(**SECRET)
