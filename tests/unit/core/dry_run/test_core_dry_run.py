"""`sys/import/dry-run/`: its decisions equal those of real requests, and it changes nothing."""

import asyncio
import hmac
import itertools
import random
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from typing import Any

import pytest
from support.node import declared
from support.node.core_node import CoreNode, RecordingAuditDevice

from holdfast.core.audit import AuditBroker
from holdfast.core.dry_run.handler_effects import EXAMPLES_MAX
from holdfast.core.dry_run.messages import UNKNOWN
from holdfast.core.plugin import HandlerContext, Login, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.policy.acl import Acl
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError, PermissionDenied, Unauthenticated
from holdfast.server.plugins import load

DIGEST = {"digest": "a" * 64}
REQUESTS = "sys/import/dry-run/requests"


class Directory:
    """An auth method whose renewals ask another server."""

    type, kind, help = "directory", "auth", "A test method."

    def __init__(self) -> None:
        self.calls = 0

    def paths(self) -> Sequence[PathSpec]:
        return [PathSpec("login", {Operation.UPDATE: OperationSpec(self._login, "Log in.")}, unauthenticated=True)]

    async def _login(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(login=Login(alias="someone"))

    async def login_of_holder(self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView) -> Login:
        await ctx.compute(self._ask)
        return Login(alias="someone")

    def _ask(self) -> None:
        self.calls += 1


async def imported(**options: Any) -> CoreNode:
    node = await CoreNode(**options).bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/import/begin", DIGEST)
    await node.ask("update", "sys/import/finish", DIGEST)
    await node.ask("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "2"}})
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "kv/data/a", {"data": {"key": "value"}})
    return node


async def decide(node: CoreNode, operation: str, path: str, **fields: Any) -> dict[str, Any]:
    response = await node.ask("update", REQUESTS, {"requests": [{"operation": operation, "path": path, **fields}]})
    return dict(response["results"][0])


async def verdict(node: CoreNode, operation: str, path: str, **fields: Any) -> tuple[str, str]:
    result = await decide(node, operation, path, **fields)
    return result["outcome"], result.get("cause", "")


async def put_policy(node: CoreNode, text: str, **options: Any) -> None:
    await node.ask("update", "sys/policies/acl/app", {"policy": text}, **options)


RESTRICTIONS = [
    'capabilities = ["deny"]',
    'capabilities = ["list"]',
    'capabilities = ["read", "update", "delete"]',
    'capabilities = ["read", "update", "delete"]\ndenied_parameters = {"*" = []}',
    'capabilities = ["read", "update", "delete"]\nrequired_parameters = ["other"]',
]


@pytest.mark.parametrize("namespace", ["", "team/"])
@pytest.mark.parametrize(
    ("operation", "path", "data", "canonical"),
    [
        ("update", "sys/remount", {"from": "cubby", "to": "cubby"}, "sys/mounts/cubby"),
        ("update", "sys/remount", {"from": "auth/users", "to": "auth/users"}, "sys/auth/users"),
        ("read", "identity/entity/name/ann", {}, "identity/entity/id/{id}"),
        ("read", "identity/entity/name/ANN", {}, "identity/entity/name/ann"),
        ("update", "identity/entity/id/{id}", {"disabled": False}, "identity/entity/name/ann"),
        ("update", "identity/lookup/entity", {"name": "ann"}, "identity/entity/name/ann"),
        ("update", "pki/key/default", {"key_name": "main"}, "pki/key/main"),
        ("delete", "cubby/metadata/a", {}, "cubby/purge/a"),
    ],
)
async def test_request_that_its_handler_denies_is_never_predicted_as_allowed(
    namespace: str, operation: str, path: str, data: dict[str, Any], canonical: str
) -> None:
    node, outcomes = await imported(engines=[PkiEngine()]), Counter[tuple[str, str]]()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", f"{namespace}sys/mounts/cubby", {"type": "kv", "options": {"version": "2"}})
    await node.ask("update", f"{namespace}sys/auth/users", {"type": "userpass"})
    await node.ask("update", f"{namespace}sys/mounts/pki", {"type": "pki"})
    await node.ask("update", f"{namespace}pki/keys/generate/internal", {"key_name": "main", "key_type": "ec"})
    entity = await node.ask("update", f"{namespace}identity/entity", {"name": "ann"})
    path, canonical = (namespace + one.format(id=entity["id"]) for one in (path, canonical))
    folder, mount = canonical.rpartition("/")[0], namespace + path.removeprefix(namespace).partition("/")[0]
    token = await node.token_by("auth/token/create", {"policies": ["app"]})
    hashed = {name: UNKNOWN if isinstance(value, str) else value for name, value in data.items()}
    patterns = [canonical, f"{canonical[:-1]}*", f"{folder}/*", f"{folder}/+", "unrelated/*"]
    for grant, pattern, restriction in itertools.product([path, f"{mount}/*"], patterns, RESTRICTIONS):
        rules = f'path "{grant}" {{ capabilities = ["read", "update", "delete", "sudo"] }}\n'
        await put_policy(node, f'{rules}path "{pattern}" {{ {restriction} }}')
        await node.ask("update", f"{namespace}cubby/data/a", {"data": {"key": "value"}})
        predicted, _ = await verdict(node, operation, path, policies=["app"], token_namespace="", data=hashed)
        try:
            await node.ask(operation, path, data, token=token, vault_api=True)
            real = "allowed"
        except PermissionDenied:
            real = "denied"
        assert predicted in (real, "unknown"), (grant, pattern, restriction)
        assert predicted == "allowed" or pattern != "unrelated/*"
        outcomes[predicted, real] += 1
    assert outcomes["unknown", "denied"]
    assert outcomes["unknown", "allowed"] < outcomes["allowed", "allowed"] / 2


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ({"sys/mounts/*": "", "sys/mounts/+": None}, "unknown"),
        ({"sys/mounts/*": "", "sys/mounts/+": None, "sys/mounts/+/+/*": None}, "unknown"),
        ({"sys/mounts/*": "", "sys/mounts/any": None}, "unknown"),
        ({"sys/mounts/*": "", "sys/remount": None}, "allowed"),
        ({"sys/*": "type"}, "unknown"),
        ({"sys/*": "description"}, "allowed"),
    ],
)
async def test_remount_is_unknown_only_if_a_rule_may_deny_it(rules: dict[str, str | None], expected: str) -> None:
    """rules: for each pattern, None grants everything, "" only reads, and a name denies that parameter."""
    node, everything = await imported(), 'capabilities = ["read", "update", "delete", "sudo"]'
    bodies = {None: everything, "": 'capabilities = ["read"]'}
    blocks = [
        f'path "{pattern}" {{ {bodies.get(name) or f"{everything} denied_parameters = {{ {name} = [] }}"} }}'
        for pattern, name in ({"sys/*": None} | rules).items()
    ]
    await put_policy(node, "\n".join(blocks))
    await node.ask("update", "sys/mounts/team/kv", {"type": "kv"})
    data = {"from": "team/kv", "to": "team/new"}
    predicted, _ = await verdict(node, "update", "sys/remount", policies=["app"], data=dict.fromkeys(data, UNKNOWN))
    assert predicted == expected
    token = await node.token_by("auth/token/create", {"policies": ["app"]})
    with pytest.raises(PermissionDenied) if expected == "unknown" else nullcontext():
        await node.ask("update", "sys/remount", data, token=token)


@pytest.mark.parametrize(
    ("path", "folder", "capability", "expected"),
    [
        ("sys/leases/renew", "sys/leases/renew", "update", "allowed"),
        ("sys/leases/renew", "sys/leases/renew", "read", "unknown"),
        ("sys/remount", "sys/mounts", "read", "unknown"),
    ],
)
async def test_number_of_decisions_for_a_question_is_limited_whatever_the_size_of_the_policy(
    monkeypatch: pytest.MonkeyPatch, path: str, folder: str, capability: str, expected: str
) -> None:
    node, decide_path = await imported(), Acl.decide
    rules = {f"{folder}/team{number}/*": capability for number in range(4 * EXAMPLES_MAX)}
    rules[folder + "/deep" * 100] = "update"
    blocks = [f'path "{pattern}" {{ capabilities = ["{one}"] }}' for pattern, one in rules.items()]
    await put_policy(node, "\n".join([f'path "{path}" {{ capabilities = ["update", "sudo"] }}', *blocks]))
    by_iteration = [0]

    def count(acl: Acl, access: Any) -> Any:
        if not by_iteration[-1]:
            asyncio.get_running_loop().call_soon(by_iteration.append, 0)
        by_iteration[-1] += 1
        return decide_path(acl, access)

    monkeypatch.setattr(Acl, "decide", count)
    data = dict.fromkeys(("from", "to") if path == "sys/remount" else ("lease_id",), UNKNOWN)
    question = {"operation": "update", "path": path, "policies": ["app"], "data": data}
    response = await node.ask("update", REQUESTS, {"requests": [question] * 5})
    assert [result["outcome"] for result in response["results"]] == [expected] * 5
    assert expected == "allowed" or "too many rules" in response["results"][0]["detail"]
    assert sum(by_iteration) < (EXAMPLES_MAX if expected == "allowed" else 6 * EXAMPLES_MAX)
    assert max(by_iteration) < 2 * EXAMPLES_MAX


@pytest.mark.parametrize("kind", ["entity", "group"])
@pytest.mark.parametrize(("operation", "data"), [("read", {}), ("update", {"policies": [UNKNOWN]}), ("delete", {})])
async def test_rule_on_one_name_leaves_the_results_for_other_names_certain(
    kind: str, operation: str, data: dict[str, Any]
) -> None:
    node, folder = await imported(), f"identity/{kind}/name"
    for name in ("Admin", "app"):
        await node.ask("update", f"{folder}/{name}")
    denial = f'path "{folder}/Admin" {{ capabilities = ["deny"] }}'
    await put_policy(node, f'path "*" {{ capabilities = ["create", "read", "update", "delete"] }}\n{denial}')
    for name, expected in {"Admin": "denied", "admin": "denied", "APP": "allowed", "new": "allowed"}.items():
        assert (await verdict(node, operation, f"{folder}/{name}", policies=["app"], data=data))[0] == expected, name


async def test_entity_under_a_merged_id_is_unknown_if_a_rule_denies_another_id() -> None:
    node = await imported()
    merged, kept = [(await node.ask("update", "identity/entity", {"name": name}))["id"] for name in ("a", "b")]
    await node.ask("update", "identity/entity/merge", {"from_entity_ids": [merged], "to_entity_id": kept})
    denial = f'path "identity/entity/id/{kept}" {{ capabilities = ["deny"] }}'
    await put_policy(node, f'path "identity/*" {{ capabilities = ["read"] }}\n{denial}')
    token, path = await node.token_by("auth/token/create", {"policies": ["app"]}), f"identity/entity/id/{merged}"
    assert await verdict(node, "read", path, policies=["app"]) == ("unknown", "effect")
    with pytest.raises(PermissionDenied):
        await node.ask("read", path, token=token)


async def test_parameter_constraint_that_admission_has_checked_leaves_a_result_certain() -> None:
    node = await imported()
    await put_policy(node, 'path "*" { capabilities = ["update", "delete"]\ndenied_parameters = {policies = []} }')
    for operation, path, data in [("update", "identity/entity", {"name": UNKNOWN}), ("delete", "kv/metadata/a", {})]:
        assert await verdict(node, operation, path, policies=["app"], data=data) == ("allowed", "")


async def test_decisions_equal_those_of_real_requests() -> None:
    rng, node, outcomes = random.Random(42), await imported(), Counter[str]()
    patterns = ["kv/*", "kv/data/*", "kv/+/a", "kv/metadata/", "sys/*", "auth/*", "auth/token/+", "none/*", "*"]
    capabilities = ["create", "read", "update", "list", "sudo", "patch"]
    constraints = [*[""] * 5, 'denied_parameters = {"ttl" = ["1h"]}', 'required_parameters = ["data"]']
    constraints.append('max_wrapping_ttl = "90s"')
    for _ in range(40):
        rules = [
            f'path "{pattern}" {{ capabilities = {rng.sample(capabilities, 4)}\n{rng.choice(constraints)} }}'
            for pattern in rng.sample(patterns, 4)
        ]
        await put_policy(node, "\n".join(rules).replace("'", '"'))
        auth = await node.auth("auth/token/create", {"policies": ["app"]})
        for operation, path, data in [
            ("read", "kv/data/a", {}),
            ("update", "kv/data/a", {"data": {"key": "other"}}),
            ("update", f"kv/data/new-{rng.random()}", {"data": {"key": "value"}}),
            ("update", "kv/config", {"max_versions": "many"}),
            ("list", "kv/metadata", {}),
            ("patch", "kv/config", {}),
            ("read", "none/a", {}),
            ("list", "auth/token/accessors", {}),
            ("update", "auth/token/create-orphan", {"ttl": rng.choice(("1h", "2h"))}),
            ("update", "auth/token/renew-self", {}),
        ]:
            wrap_ttl_s = rng.choice((0, 0, 60, 120))
            request = {"data": data, "wrap_ttl_s": wrap_ttl_s}
            stored, _ = await verdict(node, operation, path, accessor=auth["accessor"], **request)
            assumed, _ = await verdict(node, operation, path, policies=auth["policies"], **request)
            try:
                await node.ask(operation, path, token=auth["client_token"], vault_api=True, **request)
                real = "allowed"
            except PermissionDenied, Unauthenticated:
                real = "denied"
            except HoldfastError:
                real = "unsupported"
            assert stored == assumed == real, (rules, operation, path, request)
            outcomes[real] += 1
    assert min(outcomes[outcome] for outcome in ("allowed", "denied", "unsupported")) > 20


async def test_a_dry_run_writes_nothing_and_audits_only_itself() -> None:
    device = RecordingAuditDevice()
    node = await imported(audit=AuditBroker((device,)))
    auth = await node.auth("auth/token/create", {"policies": ["default"], "num_uses": 1, "ttl": "1h"})
    writes = []

    async def note_write() -> None:
        writes.append(True)

    node.before_write(note_write, each=True)
    device.entries.clear()
    for _ in range(2):
        result = await decide(node, "update", "auth/token/renew-self", accessor=auth["accessor"])
        assert (result["outcome"], result["ttl_s"]) == ("allowed", 3600)
    assert await verdict(node, "delete", "kv/metadata/a", policies=["root"]) == ("allowed", "")
    assert not writes
    assert [entry.path for entry in device.entries] == [REQUESTS] * 6


async def test_dry_run_requires_root_token_and_inactive_cluster() -> None:
    node = await imported()
    await put_policy(node, 'path "*" { capabilities = ["update", "create", "sudo"] }')
    token = await node.token_by("auth/token/create", {"policies": ["app"]})
    calls = {"requests": {"requests": [{"operation": "read"}]}, "hashes": {"values": [{}]}, "salt": {"salt": "a"}}
    for name, data in calls.items():
        with pytest.raises(PermissionDenied):
            await node.ask("update", f"sys/import/dry-run/{name}", data, token=token)
    await node.ask("update", "sys/import/activate")
    for name, data in calls.items():
        with pytest.raises(FailedPrecondition):
            await node.ask("update", f"sys/import/dry-run/{name}", data)


async def test_a_renewal_never_contacts_another_server() -> None:
    method = Directory()
    node = await imported(methods=[method])
    await node.ask("update", "sys/auth/directory", {"type": "directory"})
    auth = await node.auth("auth/directory/login", token="")
    assert await verdict(node, "update", "auth/token/renew-self", accessor=auth["accessor"]) == ("unknown", "external")
    assert method.calls == 0


async def test_a_renewal_checks_the_auth_method() -> None:
    node = await imported()
    await node.ask("update", "auth/userpass/users/ann", {"password": "a long enough password"})
    accessor = (await node.auth("auth/userpass/login/ann", {"password": "a long enough password"}))["accessor"]
    await node.ask("update", "auth/userpass/users/ann", {"token_policies": "other"})
    assert await verdict(node, "update", "auth/token/renew-self", accessor=accessor) == ("denied", "renewal")
    by_root = {"policies": ["root"], "data": {"accessor": accessor}}
    assert await verdict(node, "update", "auth/token/renew-accessor", **by_root) == ("denied", "renewal")


async def test_unknown_values_matter_only_where_a_rule_restricts_them() -> None:
    node, path = await imported(), "auth/token/create"
    await put_policy(
        node, f'path "{path}" {{ capabilities = ["update"]\nallowed_parameters = {{ttl=["1h"], meta=[]}} }}'
    )
    for data, expected in [
        ({"meta": {"team": UNKNOWN}}, ("allowed", "")),
        ({"ttl": UNKNOWN}, ("unknown", "hashed_value")),
        ({"ttl": UNKNOWN, "period": UNKNOWN}, ("denied", "parameter")),
        ({"ttl": "2h", "meta": UNKNOWN}, ("denied", "parameter")),
    ]:
        assert await verdict(node, "update", path, policies=["app"], data=data) == expected
    write = {"policies": ["root"], "data": {"data": {"key": UNKNOWN}}}
    assert await verdict(node, "update", "kv/data/a", **write) == ("allowed", "")
    read = {"policies": ["root"], "data": {"read_snapshot_id": UNKNOWN}}
    assert await verdict(node, "read", "kv/data/a", **read) == ("unsupported", "invalid_parameter")


async def test_every_operation_is_served_whatever_its_hashed_parameters() -> None:
    plugins = [plugin for plugin in load(()) if plugin.kind in ("secret", "auth") and plugin.type != "kv"]
    engines, methods = ([one.engine for one in plugins if one.kind == kind] for kind in ("secret", "auth"))
    node = await imported(engines=engines, methods=methods)
    for plugin in plugins:
        table = "auth" if plugin.kind == "auth" else "mounts"
        await node.ask("update", f"sys/{table}/own-{plugin.type}", {"type": plugin.type})
    questions = [
        {"operation": operation.value, "path": path, "data": dict.fromkeys(one.fields, UNKNOWN), "policies": ["root"]}
        for mount in await declared.mounted(node, "")
        for spec in mount.specs
        for operation, one in spec.operations.items()
        if (path := mount.path + re.sub(r"\{[^}]*\}", "x", spec.pattern))
    ]
    assert len(questions) > 500
    failed = []
    for start in range(0, len(questions), 500):
        batch = questions[start : start + 500]
        results = (await node.ask("update", REQUESTS, {"requests": batch}))["results"]
        failed += [(one["path"], result) for one, result in zip(batch, results, strict=True) if result.get("cause")]
    assert failed == []


async def test_dry_run_infers_existence_from_requested_operation() -> None:
    node = await imported()
    await put_policy(node, 'path "kv/*" { capabilities = ["update"] }')
    write = {"policies": ["app"], "data": {"data": {}}}
    assert await verdict(node, "update", "kv/data/a", **write) == ("allowed", "")
    assert await verdict(node, "create", "kv/data/a", **write) == ("denied", "missing_capability")
    assert await verdict(node, "update", "kv/data/b", **write) == ("denied", "missing_capability")
    assert await verdict(node, "update", "kv/data/b", may_exist=True, **write) == ("unknown", "existence")


async def test_a_template_that_grants_nothing_is_named() -> None:
    node, rule = await imported(), "kv/data/{{identity.entity.metadata.team}}/*"
    await put_policy(node, f'path "{rule}" {{ capabilities = ["read"] }}')
    results = {}
    for team in ("blue", "red", "bl*"):
        entity = await node.ask("update", "identity/entity", {"metadata": {"team": team}, "policies": ["app"]})
        result = await decide(node, "read", "kv/data/blue/db", policies=[], entity_id=entity["id"])
        results[team] = result["outcome"], result.get("cause"), result.get("rule")
    assert results == {
        "blue": ("allowed", None, rule),
        "red": ("denied", "no_rule", None),
        "bl*": ("denied", "template", rule),
    }


async def test_bound_cidrs_and_missing_tokens() -> None:
    node, lookup = await imported(), ("read", "auth/token/lookup-self")
    await node.ask("update", "auth/token/roles/office", {"token_bound_cidrs": "192.0.2.0/24"})
    accessor = (await node.auth("auth/token/create/office", {"policies": ["default"]}))["accessor"]
    for address, expected in [("192.0.2.1", ("allowed", "")), ("", ("allowed", "")), ("::1", ("denied", "address"))]:
        assert await verdict(node, *lookup, accessor=accessor, address=address) == expected
    node.time += 40 * 86_400
    assert await verdict(node, *lookup, accessor=accessor) == ("denied", "token")
    assert await verdict(node, *lookup, accessor="revoked") == ("denied", "token")
    assert await verdict(node, *lookup, accessor="revoked", policies=["default"]) == ("allowed", "")


async def test_a_token_of_an_unknown_namespace_is_tried_in_each_ancestor() -> None:
    node = await imported()
    await node.ask("update", "sys/namespaces/team")
    await put_policy(node, 'path "sys/mounts" { capabilities = ["read"] }', namespace="team")
    for token_namespace, expected in [("team/", "allowed"), ("", "denied"), (None, "unknown")]:
        fields = {"namespace": "team/", "policies": ["app"], "token_namespace": token_namespace}
        assert (await decide(node, "read", "sys/mounts", **fields))["outcome"] == expected


async def test_a_malformed_request_does_not_fail_its_batch() -> None:
    node = await imported()
    for path in ("", "kv//a", "kv/data/" + "a" * 2000):
        assert await verdict(node, "read", path, policies=["root"]) == ("unsupported", "path")


async def test_values_are_hashed_only_with_imported_salts() -> None:
    node, values = await imported(), {"values": [{"value": "a"}, {"value": ""}]}
    assert await node.ask("update", "sys/import/dry-run/hashes", values) == {"hashes": [[], []]}
    for _ in range(2):
        await node.ask("update", "sys/import/dry-run/salt", {"salt": "pepper"})
    expected = [[hmac.digest(b"pepper", value, "sha256").hex()] for value in (b"a", b"")]
    assert await node.ask("update", "sys/import/dry-run/hashes", values) == {"hashes": expected}


async def test_head_and_a_trailing_slash_are_decided_as_over_http() -> None:
    node = await imported()
    await put_policy(node, 'path "kv/data/a/*" { capabilities = ["read"] }')
    requests = [("read", "kv/data/a/"), ("read", "kv/data/a"), ("read", "kv/data/a/b"), ("header", "kv/data/a/b")]
    outcomes = [(await decide(node, *request, policies=["app"]))["outcome"] for request in requests]
    assert outcomes == ["allowed", "denied", "allowed", "denied"]
