"""The Kubernetes engine with a real API server."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit

import jwt
import pytest
from support.node.engines import mounted_node
from support.node.leases import count_lease_records
from support.node.removals import remove_holder
from support.processes.interrupted import check_no_orphaned_credentials
from support.processes.running import Running, eventually
from support.samples.kubernetes import RULES
from support.servers.kube_server import ADMIN, KubeServer, kube_server

from holdfast.core.plugin.helpers import kubernetes_pod
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

pytestmark = pytest.mark.slow

MADE = {"allowed_kubernetes_namespaces": "*", "generated_role_rules": RULES, "extra_labels": {"team": "web"}}


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KubeServer]:
    with kube_server(tmp_path_factory.mktemp("kubernetes")) as server:
        server.ask("/api/v1/namespaces", {"metadata": {"name": "shop", "labels": {"tier": "web"}}})
        server.token("reader")
        yield server


def written(server: KubeServer, **roles: Any) -> dict[str, dict[str, Any]]:
    config = {"kubernetes_host": server.url, "kubernetes_ca_cert": server.ca_pem, "service_account_jwt": ADMIN}
    return {"config": config, **{f"roles/{name}": role for name, role in roles.items()}}


def objects(server: KubeServer) -> set[str]:
    """Return the service accounts, roles and bindings that are not built in."""
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    kinds = ("roles", "rolebindings", "clusterroles", "clusterrolebindings")
    found = set()
    for path in ("/api/v1/serviceaccounts", *(f"{rbac}/{kind}" for kind in kinds)):
        names = [one["metadata"]["name"] for one in server.ask(path)["items"]]
        found |= {f"{path} {name}" for name in names if name.startswith("v-")}
    return found


def may_list_pods(server: KubeServer, namespace: str, token: str) -> bool:
    try:
        return server.ask(f"/api/v1/namespaces/{namespace}/pods", token=token)["items"] == []
    except HTTPError as error:
        error.close()
        if error.code != 403:
            raise
        return False


async def test_token_has_role_permissions_until_lease_expiry(kubernetes: KubeServer) -> None:
    rig = await mounted_node(KubernetesEngine(), written(kubernetes, web=MADE))
    await rig.ask("read", "kubernetes/check")
    asked = {"kubernetes_namespace": "shop", "ttl": "20m", "audiences": "kubernetes"}
    given = await rig.respond("update", "kubernetes/creds/web", asked)
    token = given.data["service_account_token"]
    claims = jwt.decode(token, options={"verify_signature": False})
    assert claims["sub"] == f"system:serviceaccount:shop:{given.data['service_account_name']}"
    assert claims["exp"] - claims["iat"] == given.lease_duration_s == 1200
    eventually(lambda: may_list_pods(kubernetes, "shop", token), "the authorizer's cache has the new binding")
    assert not may_list_pods(kubernetes, "default", token)
    assert len(objects(kubernetes)) == 3
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert objects(kubernetes) == set()
    assert await count_lease_records(rig) == 0


async def test_existing_service_accounts_and_cluster_role_bindings(kubernetes: KubeServer) -> None:
    there = {"allowed_kubernetes_namespaces": "default", "service_account_name": "reader", "token_default_ttl": "10m"}
    view = {"allowed_kubernetes_namespace_selector": '{"matchLabels": {"tier": "web"}}', "kubernetes_role_name": "view"}
    written_roles = written(kubernetes, there=there, view={**view, "kubernetes_role_type": "ClusterRole"})
    rig = await mounted_node(KubernetesEngine(), written_roles)
    assert (await rig.ask("update", "kubernetes/creds/there"))["service_account_name"] == "reader"
    assert [one["path"] for one in await remove_holder(rig, "update", "kubernetes/creds/there")] == [
        "kubernetes/creds/there"
    ]
    with pytest.raises(InvalidArgument, match="does not allow this namespace"):
        await rig.ask("update", "kubernetes/creds/view", {"kubernetes_namespace": "default"})
    asked = {"kubernetes_namespace": "shop", "cluster_role_binding": True}
    assert await rig.ask("update", "kubernetes/creds/view", asked)
    assert {name.split("/")[-1].split()[0] for name in objects(kubernetes)} == {
        "serviceaccounts",
        "clusterrolebindings",
    }
    await rig.ask("update", "sys/leases/revoke-prefix/kubernetes")
    await rig.jobs.expire_leases()
    assert objects(kubernetes) == set()


async def test_rejected_request_leaves_no_objects(kubernetes: KubeServer) -> None:
    rig = await mounted_node(KubernetesEngine(), written(kubernetes, web=MADE))
    with pytest.raises(FailedPrecondition, match="HTTP status 404"):
        await rig.ask("update", "kubernetes/creds/web", {"kubernetes_namespace": "nonsuch"})
    assert await count_lease_records(rig) == 0
    await rig.ask("update", "kubernetes/config", written(kubernetes)["config"] | {"service_account_jwt": "s3cr3t"})
    with pytest.raises(FailedPrecondition, match="denied this mount") as refused:
        await rig.ask("read", "kubernetes/check")
    assert "s3cr3t" not in repr(refused.value)
    weak = {"service_account_jwt": kubernetes.token("reader")}
    await rig.ask("update", "kubernetes/config", written(kubernetes)["config"] | weak)
    with pytest.raises(FailedPrecondition, match="service_account_jwt"):
        await rig.ask("read", "kubernetes/check")


async def test_interrupted_creation_leaves_no_objects(kubernetes: KubeServer, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = ("update", "creds/web", {"kubernetes_namespace": "shop"})
    made = written(kubernetes, web=MADE)
    assert (
        await check_no_orphaned_credentials(monkeypatch, KubernetesEngine, made, ask, lambda: objects(kubernetes)) >= 4
    )


@pytest.mark.vault_mode(False)
async def test_the_pods_token_is_used_only_for_its_own_api_server(
    kubernetes: KubeServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ca.crt").write_text(kubernetes.ca_pem)
    (tmp_path / "token").write_text(ADMIN)
    monkeypatch.setattr(kubernetes_pod, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", str(urlsplit(kubernetes.url).hostname))
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT_HTTPS", str(urlsplit(kubernetes.url).port))
    rig = await mounted_node(KubernetesEngine(), {})
    with pytest.raises(InvalidArgument, match="Vault mode"):
        await rig.ask("update", "kubernetes/config", {"kubernetes_host": kubernetes.url})
    await rig.ask("update", "sys/config/vault-mode", {"enabled": True})
    await rig.ask("update", "kubernetes/config", {})
    await rig.ask("read", "kubernetes/check")
    for host, disabled in (("", True), ("https://127.0.0.2:1", False)):
        await rig.ask("update", "kubernetes/config", {"kubernetes_host": host, "disable_local_ca_jwt": disabled})
        with pytest.raises(FailedPrecondition, match="no token"):
            await rig.ask("read", "kubernetes/check")


def test_cluster_issues_and_revokes_a_service_account(running: Running, kubernetes: KubeServer) -> None:
    before = objects(kubernetes)
    with running.client() as client:
        client.logical.write("sys/mounts/kubernetes", {"type": "kubernetes"})
        for path, data in written(kubernetes, web=MADE).items():
            client.logical.write(f"kubernetes/{path}", data)
        issued = client.logical.write("kubernetes/creds/web", {"kubernetes_namespace": "shop"})
        token = issued.data["service_account_token"]
        eventually(lambda: may_list_pods(kubernetes, "shop", token), "the authorizer's cache has the new binding")
        client.logical.write("sys/leases/revoke", {"lease_id": issued.lease_id})
    eventually(lambda: objects(kubernetes) == before, "the account, its role and its binding are deleted")


@pytest.mark.parametrize("has_dry_run", [True, False])
async def test_another_owners_role_of_the_same_name_stays(
    kubernetes: KubeServer, has_dry_run: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of the two defenses suffices."""
    skipped = "_create_objects" if has_dry_run else "KubernetesClient.check_name"
    roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles"
    node = await mounted_node(KubernetesEngine(), written(kubernetes, web=MADE | {"name_template": "v-fixed"}))
    request = ("update", "kubernetes/creds/web", {"kubernetes_namespace": "shop"})
    kubernetes.ask(roles, {"metadata": {"name": "v-fixed"}})
    before = objects(kubernetes)
    with monkeypatch.context() as patch:
        patch.setattr(f"holdfast.engines.kubernetes.client.{skipped}", lambda *_: None)
        with pytest.raises(FailedPrecondition, match="409"):
            await node.ask(*request)
    await node.jobs.expire_leases()
    assert objects(kubernetes) == before
    kubernetes.read(f"{roles}/v-fixed", method="DELETE")
    await node.ask(*request)
    await node.ask("delete", "sys/mounts/kubernetes")


@pytest.mark.parametrize("field", ["resourceNames", "resourcenames", "ResourceNames"])
async def test_a_rule_keeps_its_resource_names_in_any_letter_case(kubernetes: KubeServer, field: str) -> None:
    rig = await mounted_node(KubernetesEngine(), written(kubernetes))
    rules = f'rules: [{{apiGroups: [""], resources: [secrets], verbs: [get], {field}: [own]}}]'
    response = await rig.respond("update", "kubernetes/roles/web", {**MADE, "generated_role_rules": rules})
    lease = await rig.respond("update", "kubernetes/creds/web", {"kubernetes_namespace": "shop"})
    name = lease.data["service_account_name"]
    [rule] = kubernetes.ask(f"/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles/{name}")["rules"]
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease.lease_id, "sync": True})
    assert rule["resourceNames"] == ["own"]
    assert not response.warnings
