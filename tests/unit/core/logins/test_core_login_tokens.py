"""Login tokens: their leases, renewals and child tokens."""

from collections.abc import Mapping
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.leases import issue_lease, lease_node, live_credentials

from holdfast.auth.userpass import UserpassMethod
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin import Login, StorageView
from holdfast.proto.errors import FailedPrecondition, NotFound, Unauthenticated

PASSWORD = "correct horse battery"
LEND = 'path "lease/*" { capabilities = ["read", "list"] }\npath "auth/token/*" { capabilities = ["update", "sudo"] }'


async def with_people(node: CoreNode, config: dict[str, Any] | None = None, **params: Any) -> None:
    await node.ask("update", "sys/policies/acl/lend", {"policy": LEND})
    await node.ask("update", "sys/auth/userpass", {"type": "userpass", "config": config or {}})
    await node.ask("update", "auth/userpass/users/alice", {"password": PASSWORD, "token_policies": "lend", **params})


async def login(node: CoreNode) -> dict[str, Any]:
    return await node.auth("auth/userpass/login/alice", {"password": PASSWORD}, token="")


async def made(node: CoreNode, token: str, path: str = "create", **data: Any) -> dict[str, Any]:
    auth = (await node.core.handle(node.request("update", f"auth/token/{path}", data, token=token))).auth
    assert auth is not None
    return auth


async def lending() -> CoreNode:
    rig = await lease_node()
    await with_people(rig)
    return rig


async def test_leases_of_login_token_and_children_are_renewable_and_revoked_with_it() -> None:
    rig = await lending()
    token = (await login(rig))["client_token"]
    child = (await made(rig, token))["client_token"]
    batch = (await made(rig, token, type="batch"))["client_token"]
    given = [await issue_lease(rig, who) for who in (token, child, batch)]
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 3
    rig.jobs.advance(30)
    for one in given:
        renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": one.lease_id, "increment": "20m"})
        assert renewed.lease_duration_s == 1200
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 3
    await rig.ask("update", "auth/token/revoke", {"token": token})
    await rig.jobs.expire_leases()
    rig.jobs.advance(20 * 60 + SLOT_S)
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_the_leases_of_an_auth_methods_tokens_are_not_renewed_once_it_is_disabled() -> None:
    rig = await lending()
    given = await issue_lease(rig, (await login(rig))["client_token"])
    await rig.ask("delete", "sys/auth/userpass")
    with pytest.raises(FailedPrecondition, match="has ended"):
        await rig.ask("update", "sys/leases/renew", {"lease_id": given.lease_id})


async def renew(node: CoreNode, token: str) -> int:
    auth = (await node.core.handle(node.request("update", "auth/token/renew", {"token": token}))).auth
    assert auth is not None
    return int(auth["lease_duration"])


async def test_renewal_is_capped_by_mount_max_ttl() -> None:
    node = await CoreNode().bootstrap()
    await with_people(node, {"max_lease_ttl": "2h"}, token_ttl="1h", token_max_ttl="9h")
    token = (await login(node))["client_token"]
    node.time += 3500
    assert await renew(node, token) == 3600
    node.time += 3500
    assert await renew(node, token) == 7200 - 7000
    await node.ask("update", "sys/auth/userpass/tune", {"max_lease_ttl": "1h"})
    with pytest.raises(FailedPrecondition, match="maximum TTL"):
        await renew(node, token)


async def test_period_is_capped_by_mount_max_ttl() -> None:
    node = await CoreNode().bootstrap()
    await with_people(node, {"max_lease_ttl": "2h"}, token_period="30d")
    auth = await login(node)
    assert auth["lease_duration"] == 7200
    for _ in range(3):
        node.time += 7000
        assert await renew(node, auth["client_token"]) == 7200


async def test_child_token_inherits_entity_and_orphan_does_not() -> None:
    node = await CoreNode().bootstrap()
    await with_people(node)
    auth = await login(node)
    await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"policies": "admin"})
    await node.ask("update", "auth/token/roles/alone", {"orphan": True, "allowed_policies": "lend"})
    token = auth["client_token"]
    assert (await made(node, token))["entity_id"] == auth["entity_id"]
    ways = [("create-orphan", {}), ("create", {"no_parent": True}), ("create/alone", {})]
    for path, data in [*ways, *((path, {**data, "type": "batch"}) for path, data in ways)]:
        orphan = await made(node, token, path, **data)
        assert (orphan["orphan"], orphan["entity_id"]) == (True, "")
        shown = await node.ask("update", "auth/token/lookup", {"token": orphan["client_token"]})
        assert (shown["entity_id"], shown["identity_policies"]) == ("", None)


class UserpassWithGroups(UserpassMethod):
    """Userpass that also reports group memberships."""

    groups: tuple[str, ...] = ("dev",)

    @property
    def type(self) -> str:
        return "groupy"

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        found = await super().login_now(metadata, view)
        return None if found is None else msgspec.structs.replace(found, groups=self.groups)


async def test_a_renewal_refreshes_the_external_groups() -> None:
    method = UserpassWithGroups()
    node = await CoreNode(methods=(method,)).bootstrap()
    await with_people(node)
    await node.ask("update", "sys/auth/groupy", {"type": "groupy"})
    accessor = (await node.ask("read", "sys/auth/groupy"))["accessor"]
    await node.ask("update", "auth/groupy/users/bob", {"password": PASSWORD})
    auth = await node.auth("auth/groupy/login/bob", {"password": PASSWORD}, token="")
    group = (await node.ask("update", "identity/group", {"type": "external", "policies": "dev"}))["id"]
    named = {"name": "dev", "mount_accessor": accessor, "canonical_id": group}
    await node.ask("update", "identity/group-alias", named)
    for groups, policies in ((("dev",), ["dev"]), ((), None)):
        method.groups = groups
        again = await node.auth("auth/token/renew-self", {}, token=auth["client_token"])
        assert again["identity_policies"] == policies


async def test_batch_token_reports_own_capabilities() -> None:
    node = await CoreNode().bootstrap()
    await with_people(node, token_type="batch")
    token = (await login(node))["client_token"]
    asked = {"token": token, "path": "lease/creds/r"}
    assert (await node.ask("update", "sys/capabilities", asked))["capabilities"] == ["list", "read"]
    own = await node.ask("update", "sys/capabilities-self", {"path": "lease/creds/r"}, token=token)
    assert own["capabilities"] == ["list", "read"]
    await node.ask("delete", "sys/auth/userpass")
    with pytest.raises(NotFound):
        await node.ask("update", "sys/capabilities", asked)


async def test_a_secret_id_that_was_wrapped_logs_in_once_it_is_unwrapped() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/ci", {"token_policies": "lend", "secret_id_num_uses": 1})
    role_id = (await node.ask("read", "auth/approle/role/ci/role-id"))["role_id"]
    wrapped = await node.core.handle(node.request("update", "auth/approle/role/ci/secret-id", {}, wrap_ttl_s=300))
    assert wrapped.data is None
    assert wrapped.wrap_info is not None
    opened = await node.ask("update", "sys/wrapping/unwrap", {}, token=wrapped.wrap_info["token"])
    given = {"role_id": role_id, "secret_id": opened["secret_id"]}
    asked = node.request("update", "auth/approle/login", given, token="", wrap_ttl_s=60)
    answer = await node.core.handle(asked)
    assert answer.auth is None
    assert answer.wrap_info is not None
    opened_auth = (
        await node.core.handle(node.request("update", "sys/wrapping/unwrap", {}, token=answer.wrap_info["token"]))
    ).auth
    assert opened_auth is not None
    assert opened_auth["policies"] == ["default", "lend"]
    with pytest.raises(Unauthenticated):
        await node.core.handle(asked)
