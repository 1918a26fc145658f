"""Multi-region secrets through the AWS client, with a real primary and a secondary that is promoted."""

import copy
from collections.abc import Iterator
from typing import Any

import pytest
import yaml
from botocore.exceptions import BotoCoreError, ClientError
from support.clients.aws_clients import REGION, AwsAccount
from support.processes.running import Running, configured, eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.replication import promote

OTHER = "us-east-1"


def in_region(region: str) -> Any:
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            config = yaml.safe_load(node.config_file.read_text())
            config["aws"] = {"region": region}
            node.config_file.write_text(yaml.safe_dump(config))

    return prepare


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[Running, Running]]:
    with running_cluster(1, in_region(REGION)) as here, running_cluster(1, in_region(OTHER)) as there:
        yield here, there


def code(call: Any, **members: Any) -> str:
    with pytest.raises(ClientError) as refused:
        call(**members)
    return str(refused.value.response["Error"]["Code"])


@pytest.mark.slow
def test_secret_replicates_to_region_and_is_standalone_after_promotion(both) -> None:
    here, there = both
    account = AwsAccount(here)
    aws = account.client()
    regions = [{"Region": OTHER}, {"Region": "eu-west-1"}]
    made = aws.create_secret(Name="app", SecretString="a", AddReplicaRegions=regions)
    assert [one["Status"] for one in made["ReplicationStatus"]] == ["Failed", "Failed"], "nobody follows yet"
    assert code(aws.stop_replication_to_replica, SecretId="app") == "InvalidRequestException"

    with here.client() as primary, there.client() as secondary:
        primary.logical.write("sys/replication/dr/primary/enable", {})
        token = primary.logical.write("sys/replication/dr/primary/secondary-token", {"id": OTHER}).data["token"]
        secondary.logical.write("sys/replication/dr/secondary/enable", {"token": token})

    def statuses() -> list[str]:
        return [one["Status"] for one in aws.describe_secret(SecretId="app")["ReplicationStatus"]]

    eventually(lambda: statuses() == ["InSync", "Failed"], "the other region has the secret")
    aws.put_secret_value(SecretId="app", SecretString="b")
    eventually(lambda: statuses() == ["InSync", "Failed"], "and its next version")

    elsewhere = copy.copy(account)
    elsewhere.endpoint = f"https://{there.cluster.nodes[0].api_address}"
    elsewhere.ca_file = str(there.cluster.ca_file.resolve())
    aws = elsewhere.client()
    here.cluster.nodes[0].kill()
    with there.cluster.client(token=here.token) as client:
        promote(client, there.shares)
    assert aws.get_secret_value(SecretId="app")["SecretString"] == "b", "with the access key of the lost region"
    assert code(aws.delete_secret, SecretId="app") == "InvalidParameterException"
    assert f":{OTHER}:" in aws.stop_replication_to_replica(SecretId="app")["ARN"]
    aws.remove_regions_from_replication(SecretId="app", RemoveReplicaRegions=["eu-west-1"])
    assert "ReplicationStatus" not in aws.describe_secret(SecretId="app")
    aws.delete_secret(SecretId="app")


@pytest.mark.exhaustive
@pytest.mark.slow
def test_a_performance_secondary_can_serve_only_its_replicas() -> None:
    separate = configured(aws={"region": REGION, "replicas_only": True}, workers=1)
    with running_cluster(1) as here, running_cluster(1, separate) as there:
        aws = AwsAccount(here).client()
        aws.create_secret(Name="home", SecretString="a")
        aws.create_secret(Name="shared", SecretString="b", AddReplicaRegions=[{"Region": REGION}])
        replica = AwsAccount(there).client(attempts=1)
        replica.create_secret(Name="own", SecretString="the cluster is not a secondary yet")

        with here.client() as primary, there.client() as secondary:
            path = "sys/replication/performance"
            primary.logical.write(f"{path}/primary/enable", {})
            token = primary.logical.write(f"{path}/primary/secondary-token", {"id": REGION}).data["token"]
            secondary.logical.write(f"{path}/secondary/enable", {"token": token, "confirm": "local"})

        def names() -> list[str]:
            try:
                return [secret["Name"] for secret in replica.list_secrets()["SecretList"]]
            except ClientError, BotoCoreError:  # during the initial copy
                return []

        eventually(lambda: names() == ["shared"], "the secondary lists its replica", every_s=0.5)
        assert replica.get_secret_value(SecretId="shared")["SecretString"] == "b"
        assert code(replica.get_secret_value, SecretId="home") == "ResourceNotFoundException"
        assert code(replica.put_secret_value, SecretId="shared", SecretString="c") == "InvalidParameterException"
