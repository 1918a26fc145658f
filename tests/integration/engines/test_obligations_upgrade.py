"""The deletions that release 0.6.0 has queued become obligations, which outlive their mounts."""

from contextlib import suppress
from pathlib import Path

import pytest
from support.fakes.aws_cloud import AwsCloud, aws_cloud
from support.fakes.aws_cloud.state import Key
from support.fakes.google_cloud import google_cloud
from support.processes.running import eventually
from support.released.clusters import extract_case, upgraded_cluster
from support.samples.gcp import ENGINE

from holdfast.proto.errors import FailedPrecondition

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.loopback_only]

AWS_PORT, GOOGLE_PORT = 11613, 11614
"""The archived mounts have these endpoints."""


def restore_users(aws: AwsCloud, keys_by_user: dict[str, dict[str, float]]) -> None:
    """Replace the account's users. Each key has its ID and its creation time."""
    aws.keys.clear()
    for name, keys in keys_by_user.items():
        user = aws.add_user(name)
        user.attachments["keys"] = list(keys)
        aws.keys |= {key_id: Key(owner=user, created_at=created_at) for key_id, created_at in keys.items()}


def test_queues_of_the_release_are_migrated(tmp_path: Path) -> None:
    facts = extract_case("0.6.0", "obligations", tmp_path)
    user = facts["revoked_user"]
    with aws_cloud(AWS_PORT) as aws, google_cloud(GOOGLE_PORT) as google:
        restore_users(aws, facts["aws_keys"])
        vars(google).update(facts["google"])
        aws.outage, google.outage = True, "/"
        with upgraded_cluster(tmp_path / "cluster") as running, running.client() as client:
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
                return user not in aws.users and set(list_pending("object")) <= {f"the IAM user {user}"}

            assert list_pending("mount") == ["auth/aws/", "aws/", "aws/", "gcp/"]
            aws.outage, google.outage = False, ""
            eventually(fulfill, "the obligations are fulfilled", 180, every_s=1)
        assert google.accounts.keys() == {ENGINE}
        assert not google.grants()
        assert aws.keys.keys().isdisjoint(facts["replaced_keys"])
