"""Deleting a user ends their tokens and leases, and a later user of that name inherits nothing."""

from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode, run_due_work
from support.node.engines import engine_node, mount_engine
from support.node.feature_levels import set_level
from support.node.leases import live_credentials
from support.node.old_records import storing_without

from holdfast.core.leases import expiration
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.helpers.crypto.totp import Key, from_url, secret_of
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unauthenticated
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

PASSWORD = {"password": "correct horse battery"}
POLICY = """
path "lease/creds/*" { capabilities = ["read"] }
path "auth/token/create" { capabilities = ["update"] }
"""


class Staff:
    """The users of a `userpass` mount in one namespace."""

    def __init__(self, node: CoreNode, namespace: str) -> None:
        self.node = node
        self._namespace = namespace

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        return await self.node.ask(operation, path, data, namespace=self._namespace, **more)

    async def create(self, name: str = "ann", **settings: Any) -> None:
        await self.ask("update", f"auth/staff/users/{name}", {**PASSWORD, "token_policies": "staff", **settings})

    async def delete(self, name: str = "ann") -> None:
        await self.ask("delete", f"auth/staff/users/{name}")

    async def replace(self) -> None:
        await self.delete()
        await self.create()

    async def auth(self, path: str, data: dict[str, Any], **more: Any) -> dict[str, Any]:
        return await self.node.auth(path, data, namespace=self._namespace, **more)

    async def log_in(self, name: str = "ann") -> dict[str, Any]:
        return await self.auth(f"auth/staff/login/{name}", PASSWORD, token="")

    async def is_valid(self, auth: dict[str, Any]) -> bool:
        try:
            await self.ask("read", "auth/token/lookup-self", token=auth["client_token"])
        except Unauthenticated:
            return False
        return True

    async def read_alias(self, entity_id: str) -> dict[str, Any]:
        (alias,) = (await self.ask("read", f"identity/entity/id/{entity_id}"))["aliases"]
        return alias

    async def run_jobs(self) -> None:
        await run_due_work(self.node.jobs.housekeeper)
        await self.node.jobs.expire_leases()


async def enable(namespace: str = "", level: FeatureLevel | None = None, **mount: Any) -> Staff:
    node = await mount_engine(engine_node(LeaseEngine()), {"config/app": {"ttl": "1h"}}, "lease")
    if level is not None:
        await set_level(node, level)
    if namespace:
        await node.ask("update", f"sys/namespaces/{namespace}")
    staff = Staff(node, namespace)
    await staff.ask("update", "sys/auth/staff", {"type": "userpass", **mount})
    await staff.ask("update", "sys/policies/acl/staff", {"policy": POLICY})
    await staff.create()
    await staff.run_jobs()
    return staff


@pytest.mark.parametrize(("namespace", "is_local"), [("", False), ("team", False), ("team", True)])
async def test_deletion_ends_the_users_tokens_for_good(namespace: str, is_local: bool) -> None:
    staff = await enable(namespace, local=is_local, local_aliases=False)
    await staff.create("anna")
    service, other = await staff.log_in("ANN"), await staff.log_in("anna")
    children = [
        await staff.auth("auth/token/create", {"type": type_}, token=service["client_token"])
        for type_ in ("service", "batch")
    ]
    await staff.create(token_type="batch")
    tokens = [service, *children, await staff.log_in()]
    await staff.ask("update", "auth/staff/users/ann/password", {"password": "another password"})
    await staff.ask("update", "auth/staff/users/ann/policies", {"policies": "other"})
    assert [await staff.is_valid(token) for token in tokens] == [True] * 4

    await staff.delete()
    assert [await staff.is_valid(token) for token in tokens] == [False] * 4
    await staff.create()
    assert [await staff.is_valid(token) for token in tokens] == [False] * 4
    assert await staff.is_valid(other)
    assert await staff.is_valid(await staff.log_in())


async def test_deletion_lists_nothing_and_writes_no_token() -> None:
    staff = await enable()
    await staff.log_in()
    with (
        mock.patch.object(Transaction, "list", side_effect=AssertionError),
        mock.patch.object(Transaction, "delete", autospec=True, side_effect=Transaction.delete) as delete,
    ):
        await staff.delete()
    assert [call.args[1].split("/")[-2:] for call in delete.call_args_list] == [["users", "ann"]]


@pytest.mark.parametrize("token_type", ["service", "batch"])
@pytest.mark.parametrize("change", [Staff.delete, Staff.replace])
async def test_leases_are_revoked_without_waiting_for_the_hourly_sweep(change, token_type: str, monkeypatch) -> None:
    monkeypatch.setattr(expiration, "PAGE", 2)
    staff = await enable()
    for name in ("ann", "bob"):
        await staff.create(name, token_type=token_type)
        await staff.run_jobs()
        token = (await staff.log_in(name))["client_token"]
        for _ in range(3):
            await staff.ask("read", "lease/creds/app", token=token)
    await staff.run_jobs()
    assert len(await live_credentials(staff.node)) == 6
    await change(staff)
    await staff.run_jobs()
    assert len(await live_credentials(staff.node)) == 3


async def test_new_password_starts_no_sweep() -> None:
    staff = await enable()
    await staff.create(password="another password")
    assert not await staff.node.jobs.housekeeper.step()


@pytest.mark.parametrize("level", [FeatureLevel.V0_9, FeatureLevel.V0_10])
async def test_later_user_gets_another_entity_and_no_token(level: FeatureLevel) -> None:
    staff = await enable(level=level)
    first = await staff.log_in()
    await staff.ask("update", "identity/group", {"policies": "payroll", "member_entity_ids": first["entity_id"]})
    await set_level(staff.node, FeatureLevel.V0_10)
    alias = await staff.read_alias(first["entity_id"])
    await staff.ask("update", f"identity/entity-alias/id/{alias['id']}", {"custom_metadata": {"desk": "12"}})
    assert await staff.is_valid(first)
    assert (await staff.log_in())["identity_policies"] == ["payroll"]

    await staff.replace()
    later = await staff.log_in()
    assert later["entity_id"] != first["entity_id"]
    assert not later["identity_policies"]
    assert not await staff.is_valid(first)
    assert (await staff.log_in())["entity_id"] == later["entity_id"]
    assert not (await staff.ask("read", f"identity/entity/id/{first['entity_id']}"))["aliases"]


@pytest.mark.parametrize("omitted", [(), ("is_linked",), ("is_linked", "custom_metadata_written")])
async def test_operators_alias_links_every_user_of_its_name(omitted: tuple[str, ...]) -> None:
    """An alias from below feature level 9 lacks the first field, and an imported one both."""
    staff = await enable()
    accessor = (await staff.ask("read", "sys/auth"))["staff/"]["accessor"]
    entity_id = (await staff.ask("update", "identity/entity", {"name": "ann"}))["id"]
    staff.node.time += 0.01
    with storing_without(*omitted):
        alias = {"name": "Ann", "mount_accessor": accessor, "canonical_id": entity_id}
        await staff.ask("update", "identity/entity-alias", alias)
    for _ in range(2):
        assert (await staff.log_in())["entity_id"] == entity_id
        await staff.replace()


@pytest.mark.parametrize("vault_api", [False, True])
async def test_operator_links_a_logins_alias_by_writing_its_entity(vault_api: bool) -> None:
    staff = await enable()
    entity_id = (await staff.log_in())["entity_id"]
    await staff.replace()
    path = f"identity/entity-alias/id/{(await staff.read_alias(entity_id))['id']}"
    await staff.ask("update", path, {"canonical_id": entity_id}, vault_api=vault_api)
    assert (await staff.log_in())["entity_id"] == entity_id


async def test_replacing_a_user_does_not_escape_a_disabled_entity() -> None:
    staff = await enable()
    entity_id = (await staff.log_in())["entity_id"]
    await staff.ask("update", f"identity/entity/id/{entity_id}", {"disabled": True})
    await staff.replace()
    with pytest.raises(PermissionDenied, match="disabled"):
        await staff.log_in()
    await staff.ask("update", f"identity/entity/id/{entity_id}", {"disabled": False})
    assert (await staff.log_in())["entity_id"] != entity_id


async def require_mfa(staff: Staff, entity_id: str, *, through_group: bool = False) -> str:
    """Return the ID of the MFA method."""
    method = (await staff.ask("update", "identity/mfa/method/totp", {"issuer": "Acme"}))["method_id"]
    subjects = {"identity_entity_ids": [entity_id]}
    if through_group:
        group = await staff.ask("update", "identity/group", {"policies": "payroll", "member_entity_ids": [entity_id]})
        subjects = {"identity_group_ids": [group["id"]]}
    await staff.ask("update", "identity/mfa/login-enforcement/people", {"mfa_method_ids": [method], **subjects})
    return method


async def enroll(staff: Staff, method: str, entity_id: str) -> str:
    """Return the entity's current code."""
    generate = {"method_id": method, "entity_id": entity_id}
    url = from_url((await staff.ask("update", "identity/mfa/method/totp/admin-generate", generate))["url"])
    key = Key(
        secret=secret_of(url["key"], "url"), issuer="", account_name="", algorithm="SHA1", digits=6, period_s=30, skew=1
    )
    return key.code(int(staff.node.time) // 30)


async def validate(staff: Staff, pending: dict[str, Any], method: str, code: str) -> dict[str, Any]:
    payload = {"mfa_request_id": pending["mfa_requirement"]["mfa_request_id"], "mfa_payload": {method: [code]}}
    return await staff.auth("sys/mfa/validate", payload, token="")


@pytest.mark.parametrize("through_group", [False, True])
async def test_later_users_keep_the_mfa_requirement_but_not_the_secret(through_group: bool) -> None:
    staff = await enable()
    first = (await staff.log_in())["entity_id"]
    method = await require_mfa(staff, first, through_group=through_group)
    former_code = await enroll(staff, method, first)
    for _ in range(2):
        await staff.replace()
        pending = await staff.log_in()
        assert pending["mfa_requirement"]
    with pytest.raises(PermissionDenied):
        await validate(staff, pending, method, former_code)

    accessor = (await staff.ask("read", "sys/auth"))["staff/"]["accessor"]
    later = await staff.ask("update", "identity/lookup/entity", {"alias_name": "ann", "alias_mount_accessor": accessor})
    auth = await validate(staff, pending, method, await enroll(staff, method, later["id"]))
    assert (auth["entity_id"], auth["identity_policies"]) == (later["id"], None)


@pytest.mark.parametrize("level", [FeatureLevel.V0_9, FeatureLevel.V0_10])
@pytest.mark.parametrize("change", [Staff.delete, Staff.replace])
async def test_login_that_awaits_mfa_ends_with_its_user(change, level: FeatureLevel) -> None:
    staff = await enable(level=level)
    entity_id = (await staff.log_in())["entity_id"]
    method = await require_mfa(staff, entity_id)
    code = await enroll(staff, method, entity_id)
    pending = await staff.log_in()
    await set_level(staff.node, FeatureLevel.V0_10)
    await change(staff)
    with pytest.raises(PermissionDenied, match="was deleted"):
        await validate(staff, pending, method, code)


async def test_roles_token_outlives_its_secret_id_and_its_role_but_no_later_role_renews_it() -> None:
    staff = await enable()
    await staff.ask("update", "sys/auth/approle", {"type": "approle"})
    await staff.ask("update", "auth/approle/role/web", {"role_id": "web"})
    secret = {"secret_id": (await staff.ask("update", "auth/approle/role/web/secret-id"))["secret_id"]}
    auth = await staff.auth("auth/approle/login", {"role_id": "web", **secret}, token="")
    await staff.ask("update", "auth/approle/role/web/secret-id/destroy", secret)
    await staff.ask("update", "auth/approle/role/web", {"token_ttl": "1h"})
    await staff.auth("auth/token/renew-self", {}, token=auth["client_token"])

    await staff.ask("delete", "auth/approle/role/web")
    await staff.ask("update", "auth/approle/role/web", {"role_id": "web"})
    assert await staff.is_valid(auth)
    with pytest.raises(FailedPrecondition, match="created again"):
        await staff.auth("auth/token/renew-self", {}, token=auth["client_token"])
