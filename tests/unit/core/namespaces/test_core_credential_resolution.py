"""Every way to name a token or a lease reaches it in the caller's namespace and below, and nowhere else."""

import contextlib
import itertools
import json
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote

import pytest
from support.node.approvers import People, control_group, people, rule
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.gateway import vault_json_response
from support.node.jobs import LeaderJobs

from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.mounts.table import MOUNTS_NAME
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.credentials import CREDENTIAL_ROUTES
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.tokens import TokenEntry, global_store, store
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.proto.errors import (
    HoldfastError,
    Inconsistent,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.proto.v1 import logical_pb2
from holdfast.storage.transaction import Transaction

NAMESPACES = ("", "team/", "team/web/", "teams/")
CALLERS = [(own, named) for own in NAMESPACES for named in NAMESPACES if named.startswith(own)]
"""The namespace of the calling token, and the one that its request names."""
QUERIES = {"sys/capabilities": "token", "sys/capabilities-accessor": "accessor", "sys/why-denied": "accessor"}
ALL_ROUTES = {f"{mount}/{pattern}": name for (mount, pattern), name in CREDENTIAL_ROUTES.items()}
ROUTES = {route: name for route, name in ALL_ROUTES.items() if route not in QUERIES}
KINDS = {
    "token": ("service", "login", "batch", "wrapping", "custom", "imported"),
    "accessor": ("service", "login", "wrapping", "custom", "imported", "access key", "global access key"),
}
SPELLINGS = ("{id}", "{id}\n", "\ufeff {id}\r\n")
LEASE_SPELLINGS = (*SPELLINGS, "{id} ", "{id}/", "{namespace}{id}")


class Credential(NamedTuple):
    value: str
    accessor: str
    works: Callable[[], Awaitable[bool]]


class Outcome(NamedTuple):
    status: int
    text: str = ""


async def create_node(**settings: Any) -> CoreNode:
    engine = LeaseEngine()
    node = await CoreNode(engines=[engine], **settings).bootstrap()
    node.jobs = LeaderJobs(node, [engine])
    await node.jobs.expire_leases()
    node.jobs.advance(GRACE_S)
    for path in ("sys/namespaces/team", "team/sys/namespaces/web", "sys/namespaces/teams"):
        await node.ask("update", path)
    for namespace in NAMESPACES:
        write = partial(node.ask, "update", namespace=namespace)
        await write("sys/mounts/lease", {"type": engine.type})
        await write("lease/config/r", {"ttl": "1h", "max_ttl": "2h"})
        await write("sys/auth/approle", {"type": "approle"})
        await write("auth/approle/role/app", {"role_id": "app"})
        await write("auth/approle/role/app/custom-secret-id", {"secret_id": "secret"})
    return node


async def create_caller(node: CoreNode, namespace: str, *patterns: str, extra: str = "") -> str:
    name = f"policy-{len(node.consensus.proposed)}"
    policy = "".join(f'path "{pattern}" {{ capabilities = ["update", "sudo"]\n{extra} }}\n' for pattern in patterns)
    await node.ask("update", f"{namespace}sys/policies/acl/{name}", {"policy": policy})
    return await node.token_by(f"{namespace}auth/token/create", {"policies": [name], "no_default_policy": True})


async def authenticates(node: CoreNode, token: str) -> bool:
    try:
        with contextlib.suppress(PermissionDenied):
            await node.ask("read", "secret/data/app", token=token)
    except Unauthenticated:
        return False
    return True


async def is_wrapping_token(node: CoreNode, token: str) -> bool:
    try:
        await node.ask("read", "sys/wrapping/lookup", {"token": token})  # any other request would use it up
    except InvalidArgument:
        return False
    return True


async def issue(node: CoreNode, kind: str, namespace: str) -> Credential:
    write = partial(node.respond, "update", namespace=namespace)
    unique = f"{len(node.consensus.proposed):024}"
    terms = {"policies": ["default"], "ttl": "1h"}
    if kind == "lease":
        before = await live_secrets(node, namespace)
        lease_id = (await node.respond("read", f"{namespace}lease/creds/r")).lease_id
        (secret,) = await live_secrets(node, namespace) - before

        async def is_live() -> bool:
            await node.jobs.expire_leases()
            return secret in await live_secrets(node, namespace)

        return Credential(lease_id, "", is_live)
    if kind == "wrapping":
        info = (await write("sys/wrapping/wrap", {"a": "b"}, wrap_ttl_s=3600)).wrap_info
        return Credential(info["token"], info["accessor"], partial(is_wrapping_token, node, info["token"]))
    if kind.endswith("access key"):
        key = (await write("auth/token/access-key", {**terms, "no_parent": True, "all_regions": "global" in kind})).data
        auth = {"client_token": (await node.core.signer(key["access_key_id"], "")).token, **key}
    elif kind == "imported":
        txn = Transaction(node.consensus, node.barrier)
        scope = (await stored_namespaces(txn)).scope(namespace)
        suffix = f".{scope.id}" if namespace else ""
        auth = {"client_token": f"s.{unique}{suffix}", "accessor": unique + suffix}
        entry = TokenEntry(
            accessor=auth["accessor"], policies=("default",), created=node.runtime.now(), ttl_s=3600, renewable=True
        )
        await store.create(txn.view(store.tokens_prefix(scope)), entry, bytes, scope, auth["client_token"])
        await node.consensus.propose(txn.batch(), timeout_s=1)
    elif kind == "login":
        auth = (await write("auth/approle/login", {"role_id": "app", "secret_id": "secret"})).auth
    else:
        auth = (await write("auth/token/create", terms | ({"id": unique} if kind == "custom" else {"type": kind}))).auth
    return Credential(auth["client_token"], auth["accessor"], partial(authenticates, node, auth["client_token"]))


async def live_secrets(node: CoreNode, namespace: str) -> set[str]:
    return set((await node.ask("list", f"{namespace}lease/live"))["keys"])


async def send(node: CoreNode, protocol: str, token: str, namespace: str, route: str, text: str) -> Outcome:
    """Name a credential on a route. protocol: also says whether the namespace is in the path."""
    path, in_path, _ = route.partition("{")
    path += text if in_path else ""
    body = json.dumps({} if in_path else {ROUTES[route]: text}).encode()
    if protocol.endswith("path"):
        path = namespace + path
        namespace = ""
    if protocol.startswith("http"):
        status, reply = await vault_json_response(
            node.core.handle, "POST", quote(path), body, token=token, namespace=namespace
        )
        return Outcome(status, str((reply or {}).get("errors") or (reply or {}).get("warnings")))
    message = logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_WRITE, path=path, data=body)
    service = LogicalService(node.core.handle, node.core.authenticate)
    try:
        response = await service.Execute(message, Call(id="id", token=token, namespace=namespace))
    except HoldfastError as error:
        return Outcome(error.http_status, error.message)
    return Outcome(200, str(response.warnings))


def cases_of(route: str) -> Iterator[tuple[Any, ...]]:
    name = ROUTES[route]
    protocols = ("http", "http, path", "grpc", "grpc, path")
    spellings = SPELLINGS if name in KINDS else LEASE_SPELLINGS
    for case in itertools.product(KINDS.get(name, ["lease"]), NAMESPACES, CALLERS, protocols, spellings):
        if case[0] != "custom" or not case[1]:  # only the root namespace has custom tokens
            yield case


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize("stride", [107, pytest.param(1, marks=pytest.mark.exhaustive)])
@pytest.mark.parametrize("route", ROUTES)
async def test_credential_is_reached_at_and_below_the_callers_namespace(route: str, stride: int) -> None:
    node = await create_node()
    admins = {namespace: await create_caller(node, namespace, "*") for namespace in NAMESPACES}
    revokes = "revoke" in route
    for case in itertools.islice(cases_of(route), len(route) % stride, None, stride):
        kind, home, (own, named), protocol, spelling = case
        credential = await issue(node, kind, home)
        assert await credential.works(), case
        text = spelling.format(id=credential.accessor if "accessor" in route else credential.value, namespace=home)
        request = partial(send, node, protocol, admins[own], named, route, text)
        outcome = await request()
        is_within = home.startswith(own)
        succeeded = outcome.status < 300
        assert await credential.works() != (is_within and revokes and succeeded), (case, outcome)
        is_supported = "lookup" in route or (kind != "batch" and (revokes or kind != "wrapping"))
        is_accepted = spelling == "{id}" or ("{" not in route and "namespace" not in spelling)
        if is_within and is_supported and is_accepted:
            assert succeeded, (case, outcome)
        if kind == "batch":
            continue
        if kind == "lease":
            await node.ask("update", f"{home}sys/leases/revoke", {"lease_id": credential.value, "sync": True})
        else:
            await send(node, "grpc", node.token, home, "auth/token/revoke-accessor", credential.accessor)
        if not is_within:
            assert await request() == outcome, case
            assert outcome.status == 403 or ROUTES[route] != "token", case
        elif revokes and succeeded and "orphan" not in route and ("http" in protocol or kind == "lease"):
            assert (await request()).status < 300, case


async def issue_for(node: CoreNode, route: str) -> tuple[Credential, str]:
    """Return a credential of `team/`, and the text that names it on a route."""
    credential = await issue(node, "service" if ROUTES[route] in KINDS else "lease", "team/")
    return credential, credential.accessor if "accessor" in route else credential.value


async def test_caller_needs_the_right_in_the_credentials_namespace() -> None:
    node = await create_node()
    in_root = await create_caller(node, "", "auth/*", "sys/*")
    in_team = await create_caller(node, "", "team/*")
    for route in ROUTES:
        credential, text = await issue_for(node, route)
        assert (await send(node, "http", in_root, "", route, text)).status == 403, route
        assert await credential.works(), route
        assert (await send(node, "http", in_team, "", route, text)).status < 300, route


@pytest.mark.parametrize(
    ("path", "data", "error"),
    [
        ("sys/namespaces/api-lock/lock/team", {}, NamespaceLocked),
        (
            "team/sys/network-rules/rule/office",
            {"path": "auth/*", "cidrs": ["10.0.0.0/8"], "mode": "enforced"},
            PermissionDenied,
        ),
        ("team/sys/quotas/rate-limit/one", {"rate": 1, "interval": "1h"}, Overloaded),
    ],
)
async def test_restrictions_of_the_credentials_namespace_apply(path: str, data: Any, error: type[Exception]) -> None:
    node = await create_node(rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: 0.0)))
    accessor = (await issue(node, "service", "team/")).accessor
    caller = await create_caller(node, "", "*")
    renew = partial(node.ask, "update", "auth/token/renew-accessor", {"accessor": accessor}, token=caller)
    await node.ask("update", path, data, remote_address="10.0.0.1:1")
    if error is Overloaded:
        await renew(remote_address="192.0.2.1:1")
    with pytest.raises(error):
        await renew(remote_address="192.0.2.1:1")


async def test_request_is_audited_in_the_credentials_namespace() -> None:
    device = RecordingAuditDevice()
    node = await create_node(audit=AuditBroker([device]))
    credential = await issue(node, "service", "team/web/")
    device.entries.clear()
    await node.ask("update", "auth/token/revoke", {"token": credential.value})
    assert [(entry.namespace_path, entry.path) for entry in device.entries] == [("team/web/", "auth/token/revoke")] * 2


@pytest.mark.parametrize("route", [route for route, name in ROUTES.items() if name == "prefix"])
async def test_token_prefix_may_begin_with_a_namespace(route: str) -> None:
    node = await create_node()
    logins = [await issue(node, "login", namespace) for namespace in NAMESPACES]
    in_root = await create_caller(node, "", "sys/*")
    assert (await send(node, "http", in_root, "", route, "team/auth/approle")).status == 403
    assert (await send(node, "http", node.token, "", route, "team/auth/approle")).status < 300
    assert [await login.works() for login in logins] == [True, False, True, True]


async def test_no_spelling_bypasses_a_denied_lease_id() -> None:
    node = await create_node()
    lease = await issue(node, "lease", "team/")
    caller = await create_caller(
        node, "team/", "sys/leases/revoke", extra='denied_parameters = {lease_id = ["lease/*"]}'
    )
    for spelling in (*LEASE_SPELLINGS, "/{id}"):
        text = spelling.format(id=lease.value, namespace="team/")
        with pytest.raises((PermissionDenied, InvalidArgument)):
            await node.ask("update", "team/sys/leases/revoke", {"lease_id": text}, token=caller)


async def test_token_of_a_deleted_namespace_is_already_revoked() -> None:
    node = await create_node()
    token = (await issue(node, "service", "team/web/")).value
    await node.ask("delete", "team/sys/namespaces/web")
    caller = await create_caller(node, "team/", "*")
    assert (await send(node, "http", caller, "team/", "auth/token/revoke", token)).status == 200


async def test_token_that_names_no_namespace_needs_the_right_in_the_root_only_while_it_is_valid() -> None:
    node = await create_node()
    token = (await issue(node, "custom", "")).value
    revoke = partial(send, node, "http", await create_caller(node, "", "team/*"), "team/", "auth/token/revoke", token)
    assert (await revoke()).status == 403
    node.time += 3600
    assert (await revoke()).status == 200


@pytest.mark.vault_mode(True)
async def test_blank_token_does_not_mean_the_calling_token() -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(NotFound):
        await node.ask("update", "auth/token/lookup", {"token": " "})


@pytest.mark.parametrize("salt", [None, b"damaged"])
async def test_search_passes_an_unusable_token_store(salt: bytes | None) -> None:
    """A secondary has no salt for a namespace that it has just received."""
    node = await create_node()
    credential = await issue(node, "service", "teams/")
    txn = Transaction(node.consensus, node.barrier)
    view = txn.view(store.tokens_prefix((await stored_namespaces(txn)).scope("team/")))
    view.put("salt", salt) if salt else view.delete("salt")
    await node.consensus.propose(txn.batch(), timeout_s=1)
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": credential.accessor})
    assert not await credential.works()
    revoking = node.respond("update", "auth/token/revoke-accessor", {"accessor": "unknown"})
    if salt is None:
        assert (await revoking).warnings[0].startswith("nothing was revoked")
    else:
        with pytest.raises(Inconsistent):
            await revoking


async def test_every_route_that_names_a_credential_resolves_it() -> None:
    node = await CoreNode().bootstrap()
    _, document = await vault_json_response(node.core.handle, "GET", "sys/internal/specs/openapi", token=node.token)
    naming = set()
    for path, operations in document["paths"].items():
        content = operations.get("post", {}).get("requestBody", {}).get("content", {})
        parameters = content.get("application/json", {}).get("schema", {}).get("properties", {})
        if parameters.keys() & {"token", "accessor", "lease_id"} or ("post" in operations and "{prefix}" in path):
            naming.add(path[1:])
    exceptions = (
        "sys/wrapping/",  # a wrapping token is its own authorization, in any namespace
        "sys/control-group/",  # approvers belong to the request's namespace
        "sys/capabilities-self",  # it ignores the parameter
        "sys/access-analysis/",  # these search the audit log
        "sys/audit",
        "identity/",  # ID tokens
    )
    assert {path for path in naming if not path.startswith(exceptions)} == {r.replace("...", "") for r in ALL_ROUTES}


@pytest.mark.parametrize("pattern", ["secret/*", "team/secret/*", "+/secret/*"])
async def test_caller_without_the_right_anywhere_causes_no_search(pattern: str) -> None:
    """A search would find the credential, and so report the lock."""
    node = await create_node()
    caller = await create_caller(node, "", pattern)
    texts = {route: (await issue_for(node, route))[1] for route, name in ROUTES.items() if name != "token"}
    await node.ask("update", "sys/namespaces/api-lock/lock/team")
    for route, text in texts.items():
        assert (await send(node, "http", caller, "", route, text)).status == 403, route


@pytest.mark.parametrize(
    ("own", "named", "pattern"),
    [
        ("", "", "team/web/auth/token/revoke-accessor"),
        ("", "", "+/+/auth/*"),
        ("", "", "te*"),
        ("", "teams/", "team/web/*"),
        ("team/", "team/", "web/*"),
        ("team/web/", "team/web/", "auth/*"),
    ],
)
async def test_right_in_one_namespace_allows_the_search(own: str, named: str, pattern: str) -> None:
    node = await create_node()
    credential = await issue(node, "service", "team/web/")
    caller = await create_caller(node, own, pattern)
    await send(node, "http", caller, named, "auth/token/revoke-accessor", credential.accessor)
    assert not await credential.works()


async def query(node: CoreNode, route: str, auth: dict[str, Any], path: str, **how: Any) -> bool:
    """Return whether a route of QUERIES says that a token may read a path."""
    named = {"token": auth["client_token"] + "\n"} if QUERIES[route] == "token" else {"accessor": auth["accessor"]}
    result = await node.ask("update", route, {"path": path, **named}, **how)
    return result["allowed"] if "allowed" in result else "read" in result["capabilities"]


@pytest.mark.parametrize("route", QUERIES)
async def test_query_about_a_token_of_another_namespace_agrees_with_its_requests(route: str) -> None:
    node = await create_node()
    policy = 'path "sys/mounts" { capabilities = ["read"] }\npath "web/*" { capabilities = ["read"] }'
    await node.ask("update", "team/sys/policies/acl/app", {"policy": policy})
    auth = await node.auth("team/auth/token/create", {"policies": ["app"]})
    for (named, target), inner in itertools.product(CALLERS, ("sys/mounts", "sys/auth")):
        path = target.removeprefix(named) + inner
        status, _ = await vault_json_response(
            node.core.handle, "GET", path, token=auth["client_token"], namespace=named
        )
        assert await query(node, route, auth, path, namespace=named) == (status == 200), (named, path)


@pytest.mark.parametrize("route", QUERIES)
async def test_query_needs_the_right_in_the_tokens_namespace(route: str) -> None:
    node = await create_node()
    auth = await node.auth("team/auth/token/create", {"policies": ["default"]})
    ask = partial(query, node, route, auth, "team/cubbyhole/a")
    assert await ask(token=await create_caller(node, "", f"team/{route}"))
    with pytest.raises(PermissionDenied):
        await ask(token=await create_caller(node, "", route))
    with pytest.raises(PermissionDenied if QUERIES[route] == "token" else NotFound):
        await ask(token=await create_caller(node, "teams/", route), namespace="teams")


async def test_ignored_accessor_does_not_move_a_query_about_policies() -> None:
    node = await create_node()
    accessor = (await issue(node, "service", "team/")).accessor
    data = {"path": "cubbyhole/a", "policies": ["default"], "accessor": accessor}
    assert (await node.ask("update", "sys/why-denied", data))["allowed"]


async def guard_revocation(condition: str) -> tuple[People, Credential]:
    """Let Ada revoke the tokens of the root namespace freely, and those of `team/` under a condition."""
    them = await people()
    await them.node.ask("update", "sys/namespaces/team")
    await them.policy("ada", rule("", "auth/token/*") + rule(condition, "team/auth/token/*"))
    return them, await issue(them.node, "service", "team/")


async def test_moved_request_needs_the_mfa_of_its_new_path() -> None:
    them, credential = await guard_revocation('mfa_methods = ["phone"]')
    _, key = await them.phone("ada")
    revoke = partial(them.ask, "ada", "update", "auth/token/revoke-accessor", {"accessor": credential.accessor})
    for codes in ((), ("phone:000",)):
        with pytest.raises(PermissionDenied):
            await revoke(mfa=codes)
    assert await credential.works()
    await revoke(mfa=(f"phone:{key.code(int(them.node.time) // 30)}",))
    assert not await credential.works()


async def test_moved_request_is_approved_in_the_namespace_that_its_response_names() -> None:
    them, credential = await guard_revocation(control_group())
    await them.policy("bob", rule("", "team/sys/control-group/*"))
    waiting = await them.ask("ada", "update", "auth/token/revoke-accessor", {"accessor": credential.accessor})
    await them.ask("bob", "update", "team/sys/control-group/authorize", {"accessor": waiting.wrap_info["accessor"]})
    assert await credential.works()
    await them.ask("ada", "update", "sys/wrapping/unwrap", {"token": waiting.wrap_info["token"]})
    assert not await credential.works()
    assert waiting.warnings[0].endswith("-namespace=team")


async def test_global_key_of_an_excluded_namespace_is_not_reported_as_revoked() -> None:
    """A secondary whose filter excludes a namespace has neither its mount table nor its keys."""
    node = await create_node()
    key = await issue(node, "global access key", "teams/")
    txn = Transaction(node.consensus, node.barrier)
    txn.delete((await stored_namespaces(txn)).scope("team/web/").shared(MOUNTS_NAME))
    await node.consensus.propose(txn.batch(), timeout_s=1)
    revoke = partial(send, node, "http", node.token, "", "auth/token/revoke-accessor")
    assert "replication filter" in (await revoke(global_store.ACCESSOR_PREFIX + "unknown")).text
    assert (await revoke("unknown")).status < 300
    assert (await revoke(key.accessor)).status < 300
    assert not await key.works()


async def test_default_policy_causes_no_search_of_many_namespaces() -> None:
    node = await create_node()
    for number in range(100):
        await node.ask("update", f"sys/namespaces/n{number}")
    default = (await issue(node, "service", "")).value
    in_root = await create_caller(node, "", "sys/*")
    in_team = await create_caller(node, "", "team/*")
    data = {"lease_id": (await issue(node, "lease", "team/")).value}
    for path in ("sys/leases/lookup", "sys/leases/renew", "sys/renew"):
        with pytest.raises(NotFound):
            await node.ask("update", path, data, token=default)
        await node.ask("update", path, data, token=in_team)
        await node.ask("update", path, data)
    with pytest.raises(PermissionDenied):
        await node.ask("update", "sys/leases/revoke", data, token=in_root)
