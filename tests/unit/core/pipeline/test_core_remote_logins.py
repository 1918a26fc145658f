"""Every machine login on the allowlist is evaluated by the follower or worker that receives it."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Any, NamedTuple

import pytest
from structlog.testing import capture_logs
from support.fakes.issuer import Issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode
from support.node.leader_and_follower import Pair
from support.node.workers import node_with_workers

from holdfast.auth.cert import CertMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.core.request import Request, Response
from holdfast.proto.errors import Unauthenticated

ROLE = {"token_policies": "app", "token_ttl": "1h"}
POD = Issuer().token(sub="pod")


class Site(NamedTuple):
    """handle: serves a request outside the leader's main process. passed_on: the paths that it did not decide."""

    leader: CoreNode
    handle: Callable[[Request], Awaitable[Response]]
    passed_on: Callable[[], list[str]]


class Method(NamedTuple):
    """The role's path, and the arguments of a valid and of an invalid login."""

    role: str
    valid: dict[str, Any]
    invalid: dict[str, Any]


@asynccontextmanager
async def site_at(process: str) -> AsyncIterator[Site]:
    def methods() -> list[Any]:
        return [CertMethod(), JwtMethod(), KubernetesMethod()]

    if process == "follower":
        pair = await Pair(methods=methods).start()
        yield Site(pair.leader, pair.follower.core.handle, lambda: pair.forwarded)
        return
    async with node_with_workers(methods=methods()) as rig:
        yield Site(rig, rig.workers[0].core.handle, lambda: [each.path for each in rig.handed_over])


@pytest.fixture(scope="module")
def api_server() -> Iterator[str]:
    def review(request: ReceivedRequest) -> tuple[int, bytes]:
        user = {"username": "system:serviceaccount:shop:web", "uid": "1"}
        is_valid = json.loads(request.body)["spec"]["token"] == POD
        return 201, json.dumps({"status": {"authenticated": is_valid, "user": user}}).encode()

    with stub_http_server(review) as url:
        yield url


async def approle(node: CoreNode, _api_server: str) -> Method:
    await node.ask("update", "auth/m/role/app", ROLE)
    role_id = await node.ask("read", "auth/m/role/app/role-id")
    secret_id = (await node.ask("update", "auth/m/role/app/secret-id"))["secret_id"]
    return Method("role/app", *({"data": {**role_id, "secret_id": each}} for each in (secret_id, "wrong")))


async def jwt(node: CoreNode, _api_server: str) -> Method:
    signer, claims = Issuer(), {"sub": "build", "aud": "holdfast", "iat": int(node.time)}
    await node.ask("update", "auth/m/config", {"jwt_validation_pubkeys": [signer.pem()]})
    await node.ask("update", "auth/m/role/app", {"user_claim": "sub", "bound_audiences": "holdfast", **ROLE})
    return Method("role/app", *({"data": {"role": "app", "jwt": each.token(**claims)}} for each in (signer, Issuer())))


async def kubernetes(node: CoreNode, api_server: str) -> Method:
    await node.ask("update", "auth/m/config", {"kubernetes_host": api_server})
    bound = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
    await node.ask("update", "auth/m/role/app", {**bound, **ROLE})
    return Method("role/app", *({"data": {"role": "app", "jwt": each}} for each in (POD, Issuer().token(sub="other"))))


async def cert(node: CoreNode, _api_server: str) -> Method:
    trusted, other = (Authority(now=datetime.fromtimestamp(node.time, UTC)) for _ in range(2))
    await node.ask("update", "auth/m/certs/app", {"certificate": trusted.pem, **ROLE})
    return Method("certs/app", *({"certificates": each.issue().chain} for each in (trusted, other)))


@pytest.mark.parametrize("process", ["follower", "worker"])
@pytest.mark.parametrize("configure", [approle, jwt, kubernetes, cert])
async def test_a_login_is_evaluated_where_it_arrives_and_rejected_by_the_leader(
    process: str, api_server: str, configure: Callable[[CoreNode, str], Awaitable[Method]]
) -> None:
    async with site_at(process) as site:
        leader, login = site.leader, "auth/m/login"
        await leader.ask("update", "sys/auth/m", {"type": configure.__name__})
        method = await configure(leader, api_server)

        for _ in range(2):  # the second finds the entity and the cached decision
            auth = (await site.handle(leader.request("update", login, token="", **method.valid))).auth
            stored = await leader.ask("read", "auth/token/lookup-self", token=auth["client_token"])
            assert (stored["policies"], stored["entity_id"]) == (["app", "default"], auth["entity_id"])
        certificates = method.valid.get("certificates", ())
        await site.handle(
            leader.request("update", "auth/token/renew-self", token=auth["client_token"], certificates=certificates)
        )
        assert site.passed_on() == []

        proposed = len(leader.consensus.proposed)
        with pytest.raises(Unauthenticated), capture_logs() as logs:
            await site.handle(leader.request("update", login, token="", **method.invalid))
        assert (site.passed_on(), len(leader.consensus.proposed)) == ([login], proposed)
        assert [line["method"] for line in logs if line["event"] == "login_refused"] == [configure.__name__]

        await leader.ask("delete", f"auth/m/{method.role}")
        with pytest.raises(Unauthenticated):
            await site.handle(leader.request("update", login, token="", **method.valid))


async def test_login_that_waited_for_its_review_is_not_reviewed_again_by_the_leader() -> None:
    pair = await Pair(methods=lambda: [KubernetesMethod()]).start()
    reviews = []

    def review_slowly(request: ReceivedRequest) -> tuple[int, bytes]:
        reviews.append(request)
        pair.leader.time = pair.follower.time = pair.leader.time + 5
        user = {"username": "system:serviceaccount:shop:web", "uid": "1"}
        return 201, json.dumps({"status": {"authenticated": True, "user": user}}).encode()

    with stub_http_server(review_slowly) as url:
        await pair.leader.ask("update", "sys/auth/m", {"type": "kubernetes"})
        method = await kubernetes(pair.leader, url)
        login = pair.leader.request("update", "auth/m/login", token="", timeout_s=60, **method.valid)
        assert (await pair.follower.core.handle(login)).auth
    assert (len(reviews), pair.forwarded) == (1, [])
