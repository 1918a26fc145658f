"""A request, its dry run, `sys/why-denied` and `sys/capabilities` agree under random policies."""

import random
import re
from typing import Any, NamedTuple

import pytest
from support.node import declared
from support.node.core_node import CoreNode
from support.pytest_plugins.modes import SETTING

from holdfast.core.pipeline.admission import Admission
from holdfast.core.plugin import Operation
from holdfast.core.reads.decision_cache import DecisionCache
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import HoldfastError, PermissionDenied

ALL = '["create", "read", "update", "patch", "delete", "list", "sudo"]'
RIGHTS = (ALL, ALL, '["deny"]', '["read"]', '["create", "update"]', '["list", "delete", "sudo"]')
CAPTURE = re.compile(r"\{[^}]+\}")
SECRET_ID = "auth/approle/role/BillingApp/secret-id"


class Case(NamedTuple):
    operation: Operation
    path: str
    data: dict[str, Any]
    related: list[str]
    """The paths whose rules may decide the request."""


def rule(path: str, rights: str = ALL, more: str = "") -> str:
    return f'path "{path}" {{ capabilities = {rights}\n{more} }}\n'


async def start(vault_mode: bool) -> CoreNode:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    for step in ("begin", "finish"):  # opens the dry run
        await node.ask("update", f"sys/import/{step}", {"digest": "a" * 64})
    await node.ask("update", SETTING, {"enabled": vault_mode})
    await node.ask("update", "sys/namespaces/team")
    for namespace in ("", "team/"):
        for path in ("auth/approle", "auth/userpass", "mounts/transit"):
            await node.ask("update", f"{namespace}sys/{path}")
        await node.ask("update", f"{namespace}sys/mounts/kv", {"type": "kv", "options": {"version": "2"}})
    return node


async def token_with(node: CoreNode, policy: str) -> str:
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    return await node.token_by("auth/token/create", {"policies": ["app"], "no_default_policy": True})


async def list_cases(node: CoreNode) -> list[Case]:
    cases = []
    for mount in await declared.mounted(node, "team"):
        for path_spec in mount.specs:
            for operation, spec in path_spec.operations.items():
                if mount.path == "auth/token/" and spec.fields.keys() & {"token", "accessor"}:
                    continue  # authorized in the namespace of that token
                if (path_spec.caseless or spec.effects) and not (path_spec.unauthenticated or spec.imports):
                    routes = [path_spec.pattern, *(one.effect.route.partition(" ")[2] for one in spec.effects)]
                    routes = [route[1:] if route.startswith("/") else mount.path + route for route in routes]
                    paths = [CAPTURE.sub("Obj", route).rstrip("/") for route in routes]
                    cases.append(Case(operation, paths[0], declared.fitting(spec.fields), paths))
    return cases


def draw_pattern(rng: random.Random, path: str) -> str:
    wildcard = path[: rng.randrange(len(path))] + "*"
    return rng.choice([path, path.lower(), path.replace("Obj", "+"), wildcard])


async def is_admitted(node: CoreNode, case: Case, path: str, token: str) -> bool | None:
    """Return whether admission allows a request; None if the request is invalid."""
    route = Admission.route
    admitted = []

    async def stop_after_route(*arguments: Any) -> None:
        admitted.append(await route(*arguments))
        raise PermissionDenied("the handler must not change anything")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Admission, "route", stop_after_route)
        patch.setattr(DecisionCache, "put", lambda *_, **__: None)  # a failed write is evaluated again
        with pytest.raises(HoldfastError) as error:
            await node.ask(case.operation, path, case.data, token=token)
    return bool(admitted) if error.errisinstance(PermissionDenied) else None


@pytest.mark.both_modes
@pytest.mark.parametrize("count", [200, pytest.param(4000, marks=pytest.mark.exhaustive)])
async def test_request_dry_run_explanation_and_capabilities_agree(vault_mode: bool, count: int) -> None:
    node = await start(vault_mode)
    cases = await list_cases(node)
    rng = random.Random(count)
    denied_elsewhere = 0
    for number, case in enumerate(rng.choices(cases, k=count)):
        namespace = rng.choice(["", "team/"])
        path = namespace + case.path
        policy = f"# {number}\n" + rule(draw_pattern(rng, path))
        for related in rng.choices(case.related, k=2):
            policy += rule(draw_pattern(rng, namespace + related), rng.choice(RIGHTS))
        token = await token_with(node, policy)
        if (is_allowed := await is_admitted(node, case, path, token)) is None:
            continue
        question = {"operation": case.operation.value, "path": path, "policies": ["app"]}
        replay = {"requests": [question | {"data": case.data, "token_namespace": ""}]}
        (dry_run,) = (await node.ask("update", "sys/import/dry-run/requests", replay))["results"]
        assert (dry_run["outcome"] != "denied") is is_allowed, (case, policy, dry_run)

        operation = dry_run["operation"]
        why = await node.ask("update", "sys/why-denied", question | {"operation": operation, "parameters": case.data})
        assert why["allowed"] is is_allowed, (case, policy, why)

        path += "/" if operation == "list" else ""
        listed = (await node.ask("update", "sys/capabilities", {"token": token, "path": path}))["capabilities"]
        lacks_sudo = why["reason"] == "missing_sudo" and "sudo" not in listed
        assert (operation in listed and not lacks_sudo) is is_allowed, (case, policy, listed)
        denied_elsewhere += why["deciding_path"] != path
    assert denied_elsewhere > count / 50


@pytest.mark.mode_difference("letter case")
@pytest.mark.parametrize(
    "other",
    ["", rule("auth/approle/role/*", '["deny"]'), rule(SECRET_ID.lower(), '["list"]')],
    ids=["alone", "overridden denial", "other capability"],
)
async def test_grant_with_capitals_suffices_in_vault_mode(vault_mode: bool, applies: bool, other: str) -> None:
    node = await start(vault_mode)
    await node.ask("update", "auth/approle/role/BillingApp")
    token = await token_with(node, rule(SECRET_ID, '["update"]') + other)
    listed = await node.ask("update", "sys/capabilities", {"token": token, "path": SECRET_ID, "sources": True})
    preview = await node.ask("update", SETTING, {"enabled": not vault_mode, "dry_run": True})
    assert "letter case" in str(preview["policies"])
    if applies:
        assert listed["capabilities"] == ["update"]
        assert (await node.ask("update", SECRET_ID, token=token))["secret_id"]
    else:
        assert listed["capabilities"] == ["deny"]
        assert listed["withheld_capabilities"] == {SECRET_ID: ["update"]}
        with pytest.raises(PermissionDenied, match="Vault mode"):
            await node.ask("update", SECRET_ID, token=token)


@pytest.mark.both_modes
@pytest.mark.parametrize(
    "policy",
    [
        rule(SECRET_ID) + rule(SECRET_ID.lower(), '["deny"]'),
        rule(SECRET_ID) + rule(SECRET_ID.lower(), more='min_wrapping_ttl = "1m"'),
        rule("auth/*") + rule("auth/approle/role/billing*", '["read"]'),
    ],
    ids=["denial", "constraint", "exception"],
)
async def test_capitals_do_not_avoid_a_restriction(vault_mode: bool, policy: str) -> None:
    node = await start(vault_mode)
    with pytest.raises(PermissionDenied):
        await node.ask("update", SECRET_ID, token=await token_with(node, policy))
