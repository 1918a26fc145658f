"""The deletions that release 0.6.0 has queued become obligations, which outlive their mounts."""

import math
from contextlib import suppress

import pytest
from support.fakes.aws_cloud import aws_cloud
from support.fakes.google_cloud import google_cloud
from support.processes.running import eventually, running_cluster
from support.released import install
from support.samples.gcp import BINDINGS, ENGINE

from holdfast.proto.errors import FailedPrecondition

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.loopback_only]


def test_queues_of_the_release_are_migrated() -> None:
    with (
        aws_cloud() as aws,
        google_cloud() as google,
        running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.6.0")) as running,
    ):
        aws.add_user("login")
        replaced_keys = {aws.add_key("login"), aws.config()["access_key"]}
        aws.failing["DeleteAccessKey"] = "ServiceFailure"
        with running.client() as client:
            write = client.logical.write
            write("sys/mounts/gcp", {"type": "gcp"})
            write("gcp/config", google.config())
            write("gcp/roleset/ci", {"project": "shop", "bindings": BINDINGS, "secret_type": "service_account_key"})
            google.outage = "/"
            client.logical.delete("gcp/roleset/ci")
            write("sys/mounts/aws", {"type": "aws"})
            write("aws/config/root", aws.config() | {"max_retries": 0})
            write("aws/roles/r", {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/ReadOnly"})
            client.logical.read("aws/creds/r")
            user = list(aws.users.values())[-1]
            user.visible_at = math.inf
            write("sys/leases/revoke-prefix/aws", {"sync": True})
            write("aws/config/rotate-root", {})
            write("sys/auth/aws", {"type": "aws"})
            write("auth/aws/config/client", aws.config("login"))
            write("auth/aws/config/rotate-root", {})

        (node,) = running.cluster.nodes
        install(node, None)
        running.kill_and_start()
        eventually(lambda: running.unseal(node) or True, "the node is unsealed")
        running.cluster.wait_serving()
        with running.client() as client:
            eventually(lambda: client.logical.write("sys/feature-level", {"level": 6}) or True, "the level is raised")
            for path in ("sys/mounts/gcp", "sys/mounts/aws", "sys/auth/aws"):
                client.logical.delete(path)

            def list_pending(field: str) -> list[str]:
                items = client.logical.read("sys/leases/obligations").data["items"]
                return [item[field] for item in items if item["state"] == "pending"]

            def fulfill() -> bool:
                """If the leader's own attempt overlaps with this one, the deleted user may still be looked for."""
                for mount in list_pending("mount"):
                    with suppress(FailedPrecondition):
                        client.logical.write(f"sys/leases/revoke-prefix/{mount}obligations", {"sync": True})
                return user.name not in aws.users and set(list_pending("object")) <= {f"the IAM user {user.name}"}

            assert list_pending("mount") == ["auth/aws/", "aws/", "aws/", "gcp/"]
            google.outage = ""
            aws.failing.clear()
            user.visible_at = 0
            eventually(fulfill, "the obligations are fulfilled", 180, every_s=1)
        assert google.accounts.keys() == {ENGINE}
        assert not google.grants()
        assert replaced_keys.isdisjoint(aws.keys)
