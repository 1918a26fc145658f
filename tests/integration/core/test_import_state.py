"""An incomplete import is not served by any protocol, node or worker process, nor after a restart or a restore."""

import contextlib
import ssl
import urllib.request

import pytest
from botocore.exceptions import ClientError
from support.clients.aws_clients import POLICY, AwsAccount
from support.processes.command import Holdfast, holdfastd
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configure, eventually, running_cluster
from support.vault.vault_snapshots import Api

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.operator_results import HealthState
from holdfast.proto.errors import Unavailable

pytestmark = pytest.mark.slow

DIGEST = {"digest": "a" * 64}


def prepare(cluster: LocalCluster) -> None:
    extend_election_timeouts(cluster.nodes)  # the requests are not retried
    for number, node in enumerate(cluster.nodes):
        configure(node, workers=int(number == 0))


def read_statuses(running: Running, node: LocalNode, token: str) -> list[int]:
    """Return the HTTP status of a read through Vault's API and through Azure's, and of the health check."""
    with contextlib.closing(Api(f"https://{node.api_address}", token, running.cluster.ca_file)) as api:
        azure = api.request("GET", "../secrets/app?api-version=7.4", headers={"Authorization": f"Bearer {token}"})
        responses = api.request("GET", "secret/data/app"), azure, api.request("GET", "sys/health?standbyok=true")
        return [response.status_code for response in responses]


def assert_not_served(running: Running, token: str, account: AwsAccount) -> None:
    for node in running.cluster.nodes:
        with running.client(node.api_address, token=token, max_retries=0) as client:
            eventually(
                lambda client=client: client.sys.health().state is HealthState.IMPORTING, "the node has a leader"
            )
            for stale in (False, True):
                with pytest.raises(Unavailable, match="import"):
                    client.logical.read("secret/data/app", stale=stale)
        assert read_statuses(running, node, token) == [503] * 3
        assert running.metric(node, 'holdfast_import_state{state="importing"}') == 1
    with pytest.raises(ClientError, match="import") as raised:
        account.client(attempts=1).get_secret_value(SecretId="app")
    assert raised.value.response["ResponseMetadata"]["HTTPStatusCode"] >= 500


def test_an_incomplete_import_is_never_served() -> None:
    with running_cluster(3, prepare) as running, running.client() as importer:
        holdfast, first, write = Holdfast(running), running.cluster.nodes[0], importer.logical.write
        write("sys/import/begin", DIGEST)
        write("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
        write("secret/data/app", {"data": {"value": "s3cret"}})
        account = AwsAccount(running, POLICY)
        token = write("auth/token/create", {"policies": ["root"]}).auth["client_token"]
        for node in running.cluster.nodes:
            assert read_statuses(running, node, running.token) == [200, 200, 503]
        assert_not_served(running, token, account)
        liveness = f"https://{first.metrics_address}/healthz?noleadercode=200"
        urllib.request.urlopen(liveness, context=ssl.create_default_context(cafile=running.cluster.ca_file)).close()
        assert (
            "import of a Vault snapshot is incomplete" in holdfastd("diagnose", "--config", str(first.config_file)).out
        )

        incomplete = running.cluster.directory / "incomplete.snap"
        importer.snapshots.save(incomplete)
        running.kill_and_start()
        for node in running.cluster.nodes:
            running.unseal(node)
        assert_not_served(running, token, account)

        write("sys/import/finish", {**DIGEST, "withheld": 1})
        for node in running.cluster.nodes:
            eventually(lambda node=node: read_statuses(running, node, token) == [200] * 3, "the node serves")
        assert account.client().get_secret_value(SecretId="app")["SecretString"]
        assert "holdfast migrate activate" in holdfast("status")
        assert "-accept-withheld" in holdfast("migrate activate", code=1)
        holdfast("migrate activate -accept-withheld")
        eventually(lambda: holdfast.run("status -format=json").json["import_state"] == "active", "status shows it")

        holdfast("migrate deactivate -yes")
        for node in running.cluster.nodes:
            metric = 'holdfast_import_state{state="deactivated"}'
            eventually(lambda node=node, metric=metric: running.metric(node, metric) == 1, "the metric shows it")
            assert running.metric(node, 'holdfast_import_state{state="active"}') == 0
        for output in (holdfast("status"), holdfastd("diagnose", "--config", str(first.config_file)).out):
            assert "deactivated" in output
            assert "holdfast migrate activate" in " ".join(output.split())
        holdfast("migrate activate")
        eventually(lambda: "deactivate" not in holdfast("status"), "status shows the activation")

        importer.snapshots.restore(incomplete)
        assert_not_served(running, token, account)
