"""Which namespaces' secrets engines may act with the node's own cloud identity."""

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.feature_levels import set_level
from support.samples.aws import FakeAws
from support.samples.gcp import FakeGoogle
from support.samples.kubernetes import FakeCluster

from holdfast.core.plugin import Engine, FeatureLevel
from holdfast.engines.aws import AwsEngine
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

pytestmark = pytest.mark.vault_mode(True)


class Case(NamedTuple):
    """An engine without credentials, and the request that issues a lease."""

    build_engine: Callable[[], Engine]
    writes: dict[str, dict[str, Any]]
    operation: str
    path: str


_IAM_USER = {"credential_type": "iam_user", "policy_arns": ["arn:aws:iam::aws:policy/ReadOnlyAccess"]}
_ACCOUNT = {"service_account_email": "app@shop.iam.gserviceaccount.com", "secret_type": "service_account_key"}
_RULES = {"allowed_kubernetes_namespaces": ["shop"], "kubernetes_role_name": "reader"}
CASES = {
    "aws": Case(lambda: AwsEngine(FakeAws()), {"roles/app": _IAM_USER}, "read", "creds/app"),
    "gcp": Case(lambda: GcpEngine(FakeGoogle()), {"static-account/app": _ACCOUNT}, "read", "static-account/app/key"),
    "kubernetes": Case(
        lambda: KubernetesEngine(FakeCluster()), {"config": {}, "roles/app": _RULES}, "update", "creds/app"
    ),
}


async def mount_in_namespaces(case: Case) -> CoreNode:
    """Return a node with the engine at cloud/ in the root, in team/ and in team/child/."""
    engine = case.build_engine()
    node = await mounted_node(engine, {})
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/namespaces/child")
    with cloud_identity_for("team", "team/child"):
        for namespace in ("", "team/", "team/child/"):
            await node.ask("update", f"{namespace}sys/mounts/cloud", {"type": engine.type})
            for path, data in case.writes.items():
                await node.ask("update", f"{namespace}cloud/{path}", data)
    return node


@pytest.mark.parametrize("name", CASES)
async def test_only_the_root_and_listed_namespaces_issue_and_leases_stay_revocable(name: str) -> None:
    case = CASES[name]
    node = await mount_in_namespaces(case)

    async def issue(namespace: str) -> str:
        return (await node.respond(case.operation, f"{namespace}cloud/{case.path}")).lease_id

    await issue("")
    with cloud_identity_for("/team/"):
        lease_id = await issue("team/")
        with pytest.raises(FailedPrecondition, match="cloud_identity_namespaces"):
            await issue("team/child/")
    with pytest.raises(FailedPrecondition, match="cloud_identity_namespaces"):
        await issue("team/")
    await node.ask("update", "team/sys/leases/revoke", {"lease_id": lease_id, "sync": True})
    await set_level(node, FeatureLevel.V0_9)
    await issue("team/")


async def test_leases_of_a_mounts_own_key_cannot_be_left_to_the_node() -> None:
    node = await mount_in_namespaces(CASES["aws"])
    await node.ask("update", "team/cloud/config/root", {"access_key": "AKIAEXAMPLE", "secret_key": "secret"})
    await node.ask("read", "team/cloud/creds/app")
    with pytest.raises(InvalidArgument, match="cloud_identity_namespaces"):
        await node.ask("update", "team/cloud/config/root", {"access_key": "", "secret_key": ""})


async def test_aws_static_role_needs_the_right_to_the_nodes_identity() -> None:
    node = await mount_in_namespaces(CASES["aws"])
    with pytest.raises(FailedPrecondition, match="cloud_identity_namespaces"):
        await node.ask("update", "team/cloud/static-roles/app", {"username": "admin", "rotation_period": "24h"})


async def test_lease_of_another_api_server_is_not_revoked_as_the_pod() -> None:
    node = await mount_in_namespaces(CASES["kubernetes"])
    in_cluster = {"kubernetes_host": "https://kubernetes.default.svc"}
    own_server = {"kubernetes_host": "https://other.test", "service_account_jwt": "token"}
    await node.ask("update", "team/cloud/config", own_server)
    lease_id = (await node.respond("update", "team/cloud/creds/app")).lease_id
    await node.ask("update", "team/cloud/config", own_server | in_cluster)
    await node.ask("delete", "team/cloud/config")
    await node.ask("update", "team/cloud/config", in_cluster)
    with pytest.raises(FailedPrecondition, match="another server"):
        await node.ask("update", "team/sys/leases/revoke", {"lease_id": lease_id, "sync": True})
