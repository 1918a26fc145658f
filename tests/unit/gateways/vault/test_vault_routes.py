"""Vault's API responds by the resolved route: not by how a path is spelled, or by which process serves it."""

import contextlib
import importlib
import json
import pkgutil
import re
from collections.abc import AsyncIterator, Iterator
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode
from support.node.gateway import vault_json_response
from support.node.leader_and_follower import Pair
from support.node.workers import node_with_workers

from holdfast.core.mounts.resolved_route import ANY_AUTH_METHOD, Routes
from holdfast.core.request import Operation
from holdfast.gateways import vault
from holdfast.server import plugins

LOADED = plugins.load(())
ENGINES = plugins.served(LOADED, "secret")
METHODS = plugins.served(LOADED, "auth")
OFFLINE = ("pki", "database", "transit", "auth/approle", "auth/ldap", "auth/userpass")
"""Mounts that contact no server without a configuration."""
PARAMETERS = {"token": "hfs.gone", "accessor": "gone", "lease_id": "kv/gone"}


async def mount_all(node: CoreNode, namespace: str, prefix: str = "") -> None:
    await node.ask("update", f"sys/namespaces/{namespace}")
    await node.ask("update", f"sys/mounts/{prefix}kv", {"type": "kv", "options": {"version": "2"}}, namespace=namespace)
    for mount in OFFLINE:
        table = "auth" if "/" in mount else "mounts"
        engine = mount.removeprefix("auth/")
        await node.ask("update", f"sys/{table}/{prefix}{engine}", {"type": engine}, namespace=namespace)


async def send(core: Any, token: str, method: str, path: str, data: Any = None, namespace: str = "") -> tuple[int, Any]:
    body = json.dumps(data).encode()
    return await vault_json_response(core.handle, method, path, body, token=token, namespace=namespace)


async def shape(*request: Any) -> Any:
    """Return a response's status, field names and phrase."""
    try:
        status, body = await send(*request)
    except ValueError:
        return "not JSON"
    body = body or {}
    phrases = [error.partition(":")[0] for error in body.get("errors", ())]
    return status, sorted(body), sorted(body.get("data") or ()), phrases, len(body.get("warnings") or ())


async def declared_requests(node: CoreNode, namespace: str) -> list[tuple[str, str, dict[str, str]]]:
    """Return a request for each operation of a namespace, and some that have no route."""
    _, document = await send(node.core, node.token, "GET", "sys/internal/specs/openapi", None, namespace)
    requests = [("GET", path, {}) for path in ("kv/app", "none/app", "sys/none", "sys/raw/x", "kv/config?help=1")]
    for pattern, operations in document["paths"].items():
        if pattern.endswith(("/revoke-self", "/api-lock/lock")) or "generate" in pattern:
            continue  # these end the test, or take long
        for method in sorted(operations.keys() & {"get", "post", "patch", "delete"}, reverse=True):
            content = operations[method].get("requestBody", {}).get("content", {})
            declared = content.get("application/json", {}).get("schema", {}).get("properties", ())
            data = {name: value for name, value in PARAMETERS.items() if name in declared}
            verb = "LIST" if pattern.endswith("/") else method.upper()
            requests.append((verb, re.sub("{.*?}", "x", pattern[1:]), data))
    return requests


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(
    ("process", "stride"),
    [("follower", 5), *(pytest.param(name, 1, marks=pytest.mark.exhaustive) for name in ("follower", "worker"))],
)
async def test_namespace_in_the_path_equals_namespace_in_the_header(process: str, stride: int) -> None:
    async with connected(process) as (node, core):
        for namespace in ("one", "two"):
            await mount_all(node, namespace)
        requests = await declared_requests(node, "one")
        assert len(requests) > 500
        differences = []
        for method, path, data in requests[::stride]:
            by_header = await shape(node.core, node.token, method, path, data, "one")
            by_path = await shape(core, node.token, method, f"two/{path}", data)
            if by_header != by_path:
                differences.append((method, path, by_header, by_path))
        assert not differences


@contextlib.asynccontextmanager
async def connected(process: str) -> AsyncIterator[tuple[CoreNode, Any]]:
    """Yield a leader, and the core of a follower or a worker."""
    if process == "follower":
        pair = await Pair(engines=ENGINES.values(), methods=METHODS.values).start()
        yield pair.leader, pair.follower.core
    else:
        async with node_with_workers(engines=ENGINES.values(), methods=METHODS.values()) as node:
            yield node, node.workers[0].core


@pytest.mark.vault_mode(True)
async def test_worker_resolves_the_routes_of_an_engine_that_it_lacks() -> None:
    async with connected("worker") as (node, core):
        await mount_all(node, "team", "a/")
        assert (await send(core, node.token, "POST", "team/a/database/reset/x"))[0] == 500
        assert (await send(core, node.token, "POST", "team/auth/token/revoke", {"token": "hfs.gone"}))[0] == 200


async def test_follower_that_lags_resolves_a_new_namespace() -> None:
    pair = await Pair().start()
    consensus = pair.follower.consensus
    token = (await pair.leader.respond("update", "sys/wrapping/wrap", {"a": "b"}, wrap_ttl_s=60)).wrap_info["token"]
    pending = []
    with mock.patch.object(consensus, "apply", pending.append):
        await pair.leader.ask("update", "sys/namespaces/team")

    async def catch_up(**_: Any) -> None:
        while pending:
            consensus.apply(pending.pop(0))

    consensus.read_barrier = catch_up
    assert (await send(pair.follower.core, token, "POST", "team/sys/wrapping/lookup"))[0] == 200


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(
    "name", ["identity/oidc/provider/x/userinfo", "cubbyhole/x", "auth/token/accessors", "sys/decode-token"]
)
async def test_secret_with_the_name_of_a_route_is_an_ordinary_secret(name: str) -> None:
    node = await CoreNode().bootstrap()
    for token in (node.token, "invalid"):
        for method, data in (("GET", None), ("POST", {}), ("POST", {"data": {"a": "b"}}), ("GET", None)):
            ordinary = await shape(node.core, token, method, "secret/data/app", data)
            assert await shape(node.core, token, method, f"secret/data/{name}", data) == ordinary


def routes_in(value: Any) -> Iterator[Routes]:
    if isinstance(value, Routes):
        yield value
    elif isinstance(value, tuple | dict):
        for item in value.values() if isinstance(value, dict) else value:
            yield from routes_in(item)


def test_plugins_declare_the_routes_that_the_gateway_names() -> None:
    engines = {**ENGINES, **{f"auth/{name}": method for name, method in METHODS.items()}}
    declared = {name: [spec.pattern.split("/") for spec in engine.paths()] for name, engine in engines.items()}
    declared[ANY_AUTH_METHOD] = declared["auth/github"] + declared["auth/userpass"]
    declared["transit"].append(["export", "public-key", "{name}"])  # a value of a capture
    modules = [importlib.import_module(f"{vault.__name__}.{one.name}") for one in pkgutil.iter_modules(vault.__path__)]
    named = [
        (engine, pattern)
        for routes in routes_in(tuple(map(vars, modules)))
        for engine, patterns in routes.patterns.items()
        for pattern in patterns
        if engine not in ("sys", "auth/token", "identity", "cubbyhole")
    ]
    assert len(named) > 100
    for engine, pattern in named:
        assert any(pattern.match(path, Operation.READ) is not None for path in declared[engine]), (engine, pattern)


FOLDER_WRITES = [
    *(("POST", f"kv/{action}/app/") for action in ("data", "metadata", "delete", "undelete", "destroy")),
    *(("PATCH", f"kv/{action}/app/") for action in ("data", "metadata")),
    ("POST", "plain/app/"),
    ("PUT", "cubbyhole/app/"),
    ("PUT", "plain/app%2F"),
    ("PUT", "kv/destroy/app%2f"),
]


@pytest.mark.parametrize("process", ["follower", "worker"])
async def test_kv_write_with_a_trailing_slash(process: str) -> None:
    data = {"data": {"a": "b"}, "versions": [1]}
    async with connected(process) as (node, core):
        await mount_all(node, "team")
        await node.ask("update", "team/sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
        for path in ("team/kv/data/app", "team/plain/app") * 2:  # caches the decisions
            await send(core, node.token, "POST", path, data)
        written = len(node.consensus.proposed)
        for method, path in FOLDER_WRITES:
            status, body = await send(core, node.token, method, f"team/{path}", data)
            assert status == 400, path
            assert body["errors"][0].startswith("cannot write to a path ending in '/'")
        assert len(node.consensus.proposed) == written
        assert (await send(core, node.token, "POST", "team/kv/data/", data))[0] == 400
        assert (await send(core, "invalid", "POST", "team/kv/data/app/", data))[0] == 403
        assert (await send(core, node.token, "POST", "team/auth/approle/role/app/"))[0] == 204
        await node.ask("update", "team/sys/mounts/kv/tune", {"trim_request_trailing_slashes": True})
        assert (await send(core, node.token, "POST", "team/kv/data/app/", data))[0] == 200


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "kv/data//app", 307),
        ("LIST", "kv/metadata//", 307),
        ("POST", "kv/data//app", 400),
        ("DELETE", "kv/metadata//app", 400),
        ("DELETE", "kv/metadata/x/../app", 400),
        ("POST", "auth/approle//login", 307),
        ("POST", "auth/token//revoke-self", 307),
        ("POST", "sys/leases/revoke-prefix//kv", 307),
        ("POST", "sys//seal", 307),
    ],
)
async def test_empty_segment_is_redirected_unless_it_could_change_another_object(
    method: str, path: str, status: int
) -> None:
    async with connected("follower") as (node, core):
        await mount_all(node, "team")
        assert (await send(core, node.token, method, f"team/{path}", {"data": {"a": "b"}}))[0] == status
