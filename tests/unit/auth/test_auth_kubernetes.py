"""Which pods a Kubernetes role accepts, with a mock of the API server."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jwt
import pytest
from support.fakes.issuer import Issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.node.attention import attention_paths
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode
from support.node.stored_state import findings

from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.core.plugin.helpers import kubernetes_pod
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated, Unavailable

NAMES, NAMESPACES = "bound_service_account_names", "bound_service_account_namespaces"
SELECTOR = "bound_service_account_namespace_selector"
LABELS = {"shop": {"tier": "web"}, "team-a": {"tier": "db"}, "bare": None}
SIGNER = Issuer()


def api_server(request: ReceivedRequest) -> tuple[int, bytes]:
    """Authenticate every token as the service account in its sub claim."""
    if request.path == "/api/v1/namespaces/shop/serviceaccounts/web":
        keys = [f"vault.hashicorp.com/alias-metadata-{key}" for key in ("cost-center", "role", ":imported")]
        return 200, json.dumps({"metadata": {"annotations": dict.fromkeys([*keys, "other"], "x")}}).encode()
    if request.method == "GET":
        name = request.path.removeprefix("/api/v1/namespaces/")
        return (200, json.dumps({"metadata": {"labels": LABELS[name]}}).encode()) if name in LABELS else (403, b"{}")
    subject = jwt.decode(json.loads(request.body)["spec"]["token"], options={"verify_signature": False})["sub"]
    user = {"username": f"system:serviceaccount:{subject}", "uid": subject}
    return 201, json.dumps({"status": {"authenticated": True, "audiences": ["holdfast"], "user": user}}).encode()


@pytest.fixture(scope="module")
def host() -> Iterator[str]:
    with stub_http_server(api_server) as url:
        yield url


async def node_with(host: str) -> CoreNode:
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kubernetes")
    await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": host})
    return node


async def write_role(node: CoreNode, data: dict[str, str]) -> tuple[str, ...]:
    request = node.request("update", "auth/kubernetes/role/web", {"audience": "holdfast", **data})
    return (await node.core.handle(request)).warnings


async def log_in(node: CoreNode, account: str, signer: Issuer = SIGNER) -> dict[str, Any]:
    return await node.auth("auth/kubernetes/login", {"role": "web", "jwt": signer.token(sub=account)}, token="")


async def test_names_and_namespaces_are_globs(host: str) -> None:
    node = await node_with(host)
    assert not await write_role(node, {NAMES: "web-*,*-api", NAMESPACES: "team-*"})
    for account in ("team-a:web-1", "team-b:orders-api"):
        await log_in(node, account)
    for account in ("team-a:db", "shop:web-1", "my-team-a:web-1"):
        with pytest.raises(Unauthenticated):
            await log_in(node, account)
    assert await findings(node) == []


async def test_a_role_for_every_pod_is_accepted_with_a_warning_and_reported(host: str) -> None:
    node = await node_with(host)
    (warning,) = await write_role(node, {NAMES: "*", NAMESPACES: "shop,**"})
    assert "every pod" in warning
    await log_in(node, "any:pod")
    assert await findings(node) == [("auth/kubernetes/role/web", "warn")]


@pytest.mark.parametrize(
    "data",
    [
        {NAMESPACES: ""},
        {SELECTOR: "matchLabels: {enabled: true}"},
        {SELECTOR: "matchLabels: {tier: null}"},
        {SELECTOR: "matchExpressions: [{key: tier, operator: In}]"},
        {SELECTOR: "matchExpressions: [{key: tier, operator: NotIn, values: db}]"},
    ],
)
async def test_a_pattern_that_cannot_work_is_rejected(host: str, data: dict[str, str]) -> None:
    node = await node_with(host)
    with pytest.raises(InvalidArgument) as caught:
        await write_role(node, {NAMES: "web", NAMESPACES: "shop", **data})
    assert caught.value.field in data


@pytest.mark.parametrize("pattern", ["Db", "shop:db", "d?", "{{identity.entity.name}}"])
async def test_a_pattern_that_can_never_match_is_accepted_and_reported(host: str, pattern: str) -> None:
    node = await node_with(host)
    (warning,) = await write_role(node, {NAMES: f"{pattern},web", NAMESPACES: "shop"})
    assert "never match" in warning
    await log_in(node, "shop:web")
    with pytest.raises(Unauthenticated):
        await log_in(node, "shop:db")
    assert await findings(node) == [("auth/kubernetes/role/web", "warn")]


async def test_annotations_become_alias_metadata_but_replace_none(host: str) -> None:
    node = await node_with(host)
    await node.ask(
        "update", "auth/kubernetes/config", {"kubernetes_host": host, "use_annotations_as_alias_metadata": True}
    )
    await write_role(node, {NAMES: "web", NAMESPACES: "shop"})
    auth = await log_in(node, "shop:web")
    (alias,) = (await node.ask("read", f"identity/entity/id/{auth['entity_id']}"))["aliases"]
    assert {key: value for key, value in alias["metadata"].items() if not key.startswith("service_account_")} == {
        "cost-center": "x",
        "role": "web",
    }


async def test_a_selector_accepts_further_namespaces_and_applies_to_renewals(host: str) -> None:
    node = await node_with(host)
    await write_role(node, {NAMES: "web", NAMESPACES: "listed", SELECTOR: "matchLabels: {tier: web}"})
    await log_in(node, "listed:web")
    token = (await log_in(node, "shop:web"))["client_token"]
    for account in ("team-a:web", "bare:web", "shop:db"):
        with pytest.raises(Unauthenticated):
            await log_in(node, account)
    with pytest.raises(Unavailable):
        await log_in(node, "unreadable:web")
    await node.auth("auth/token/renew-self", token=token)
    await write_role(node, {NAMESPACES: "", SELECTOR: "matchLabels: {tier: db}"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.auth("auth/token/renew-self", token=token)


async def test_one_of_pem_keys_must_have_signed_the_token(host: str) -> None:
    node = await node_with(host)
    await write_role(node, {NAMES: "web", NAMESPACES: "shop"})
    with pytest.raises(InvalidArgument, match="pem_keys"):
        await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": host, "pem_keys": "no key"})
    await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": host, "pem_keys": [SIGNER.pem()]})
    await log_in(node, "shop:web")
    with pytest.raises(Unauthenticated):
        await log_in(node, "shop:web", Issuer())


@pytest.mark.parametrize(
    ("url", "configured_ca", "expected"),
    [
        ("https://kubernetes.default.svc", "", ("POD CA", "pod-token")),
        ("https://10.0.0.1:443/", "POD CA\n", ("POD CA", "pod-token")),
        ("https://10.0.0.1", "OTHER CA", ("OTHER CA", "")),
        ("https://other.example.com", "", ("", "")),
        ("https://other.example.com", "POD CA", ("POD CA", "")),
        ("https://10.0.0.1/api/v1/secrets?", "", ("", "")),
        ("http://10.0.0.1", "", ("", "")),
    ],
)
def test_the_pods_token_goes_only_to_its_own_api_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, url: str, configured_ca: str, expected: tuple[str, str]
) -> None:
    monkeypatch.setattr(kubernetes_pod, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    assert kubernetes_pod.read_pod_credentials(url, configured_ca) == (configured_ca, "")  # not in a pod
    (tmp_path / "ca.crt").write_text("POD CA\n")
    (tmp_path / "token").write_text("pod-token")
    assert kubernetes_pod.read_pod_credentials(url, configured_ca) == expected


async def test_a_token_reviews_itself_if_the_pod_may_not_review_tokens(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.auth.kubernetes.read_pod_credentials", lambda _url, ca_pem: (ca_pem, "pod-token"))
    rejected = []

    def rejecting_the_pod(request: ReceivedRequest) -> tuple[int, bytes]:
        if "pod-token" in str(request.headers):
            rejected.append(request.path)
            return 403, b"{}"
        return api_server(request)

    with stub_http_server(rejecting_the_pod) as url:
        node = await node_with(url)
        await write_role(node, {NAMES: "web", NAMESPACES: "shop"})
        await log_in(node, "shop:web")
    assert len(rejected) == 1


async def test_only_listed_namespaces_review_with_the_pods_token(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.auth.kubernetes.read_pod_credentials", lambda _url, ca_pem: (ca_pem, "pod-token"))
    as_pod = []

    def record(request: ReceivedRequest) -> tuple[int, bytes]:
        as_pod.append("pod-token" in str(request.headers))
        return api_server(request)

    async def log_in_and_renew() -> None:
        login = {"role": "web", "jwt": SIGNER.token(sub="shop:web")}
        await node.auth("auth/token/renew-self", token=await node.token_by("team/auth/pods/login", login, token=""))

    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/auth/pods", {"type": "kubernetes"})
    await node.ask("update", "team/auth/pods/role/web", {NAMES: "web", NAMESPACES: "shop"})
    with stub_http_server(record) as url:
        await node.ask("update", "team/auth/pods/config", {"kubernetes_host": url})
        await log_in_and_renew()
        with cloud_identity_for("team"):
            await log_in_and_renew()
    assert as_pod == [False, True, True]


async def test_renewal_fails_only_if_the_api_server_says_that_the_account_is_gone() -> None:
    async def renews(status: int, body: dict[str, Any]) -> bool:
        lookup[:] = [(status, json.dumps(body).encode())]
        try:
            await node.auth("auth/token/renew-self", token=token)
        except FailedPrecondition:
            return False
        return True

    lookup: list[tuple[int, bytes]] = []
    with stub_http_server(lambda request: lookup[0] if request.method == "GET" else api_server(request)) as url:
        node = await node_with(url)
        await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": url, "token_reviewer_jwt": "reviewer"})
        await write_role(node, {NAMES: "web", NAMESPACES: "shop"})
        token = (await log_in(node, "shop:web"))["client_token"]
        assert not await renews(404, {"kind": "Status", "reason": "NotFound"})
        assert not await renews(200, {"metadata": {"uid": "another"}})
        for status in (200, 401, 404, 503):
            assert await renews(status, {}), status
            assert await attention_paths(node) == ["auth/kubernetes/config"]
            node.time += 2 * 24 * 3600
        assert await renews(403, {"kind": "Status", "reason": "Forbidden"})
        (finding,) = (await node.ask("read", "sys/diagnostics"))["findings"]
        assert "get on serviceaccounts" in finding["remedy"]
        assert await renews(200, {"metadata": {"uid": "shop:web"}})
    assert (await findings(node), await attention_paths(node)) == ([], [])


@pytest.mark.each_api
async def test_invalid_host_url_is_reported_and_fails_logins(vault_api: bool) -> None:
    node = await node_with("kubernetes.invalid")
    await write_role(node, {NAMES: "web", NAMESPACES: "shop"})
    assert await findings(node) == [("auth/kubernetes/config", "warn")]
    with pytest.raises(Unauthenticated if vault_api else Unavailable):
        await node.auth("auth/kubernetes/login", {"role": "web", "jwt": "a.b.c"}, token="")
