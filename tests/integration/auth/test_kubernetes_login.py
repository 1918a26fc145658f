"""Kubernetes logins with service account tokens that a real API server issues and reviews."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.node.core_node import CoreNode
from support.servers.kube_server import ADMIN, KubeServer, kube_server

from holdfast.auth.jwt import JwtMethod
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.core.plugin.helpers import kubernetes_pod
from holdfast.proto.errors import Unauthenticated, Unavailable

pytestmark = pytest.mark.slow

WEB = {"bound_service_account_names": "web", "bound_service_account_namespaces": "default", "token_policies": "web"}


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KubeServer]:
    with kube_server(tmp_path_factory.mktemp("kubernetes")) as server:
        yield server


async def login(node: CoreNode, mount: str, token: str, role: str = "web") -> dict[str, Any]:
    answer = await node.core.handle(
        node.request("update", f"auth/{mount}/login", {"role": role, "jwt": token}, token="")
    )
    assert answer.auth is not None
    return answer.auth


async def test_a_pod_gets_the_policies_of_its_service_account(kubernetes: KubeServer) -> None:
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kubernetes", {"type": "kubernetes"})
    config = {"kubernetes_host": kubernetes.url, "kubernetes_ca_cert": kubernetes.ca_pem, "token_reviewer_jwt": ADMIN}
    await node.ask("update", "auth/kubernetes/config", config)
    assert ADMIN not in repr(await node.ask("read", "auth/kubernetes/config"))
    await node.ask("update", "auth/kubernetes/role/web", {**WEB, "audience": "holdfast"})
    found = await login(node, "kubernetes", kubernetes.token("web", "holdfast"))
    assert found["policies"] == ["default", "web"]
    assert found["metadata"]["service_account_name"] == "web"
    assert found["metadata"]["service_account_namespace"] == "default"
    forged = kubernetes.token("web", "holdfast")[:-6] + "AAAAAA"
    for token in (kubernetes.token("other", "holdfast"), kubernetes.token("web", "kubernetes"), forged, "no token"):
        with pytest.raises(Unauthenticated):
            await login(node, "kubernetes", token)


async def test_service_account_token_is_verified_with_public_keys(kubernetes: KubeServer) -> None:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    keys = kubernetes.ask("/openid/v1/jwks")["keys"]
    assert keys
    token = kubernetes.token("web", "holdfast")
    issued = jwt.decode(token, options={"verify_signature": False})["iat"]
    node.time = float(issued)
    pem = jwt.PyJWK(keys[0]).key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    await node.ask("update", "auth/jwt/config", {"jwt_validation_pubkeys": [pem]})
    role = {"user_claim": "sub", "bound_audiences": "holdfast", "bound_claims": {"/kubernetes.io/namespace": "default"}}
    await node.ask("update", "auth/jwt/role/web", role)
    accessor = (await login(node, "jwt", token))["accessor"]
    known = await node.ask("update", "auth/token/lookup-accessor", {"accessor": accessor})
    assert known["display_name"] == "jwt-system:serviceaccount:default:web"


@pytest.mark.vault_mode(False)
async def test_in_cluster_config_requires_only_kubernetes_host(
    kubernetes: KubeServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ca.crt").write_text(kubernetes.ca_pem)
    (tmp_path / "token").write_text(ADMIN)
    monkeypatch.setattr(kubernetes_pod, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kubernetes", {"type": "kubernetes"})
    await node.ask("update", "auth/kubernetes/role/web", {**WEB, "audience": "holdfast"})
    token, host = kubernetes.token("web", "holdfast"), {"kubernetes_host": kubernetes.url}
    for config in (host, {**host, "kubernetes_ca_cert": kubernetes.ca_pem}):
        await node.ask("update", "auth/kubernetes/config", config)
        assert (await login(node, "kubernetes", token))["policies"] == ["default", "web"]
    await node.ask("update", "auth/kubernetes/config", {**host, "kubernetes_ca_cert": "", "disable_local_ca_jwt": True})
    with pytest.raises(Unavailable, match="not trusted"):
        await login(node, "kubernetes", token)
