"""An external group's grants end with their source, and its restrictions last until a login reports otherwise."""

from typing import Any

import pytest
from support.fakes.issuer import Issuer
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level

from holdfast.auth.jwt import JwtMethod
from holdfast.core.plugin import FeatureLevel
from holdfast.proto.errors import NotFound, PermissionDenied

SIGNER = Issuer()
POLICIES = {
    "staff": 'path "team/data/prod" { capabilities = ["read"] }',
    "ops": 'path "team/data/ops" { capabilities = ["read"] }',
    "contractors": 'path "team/data/prod" { capabilities = ["deny"] }',
}


class Company:
    """Ann has `staff` from her logins. The group `external` grants `ops`, and its parent denies what `staff` grants.

    token: from the mount `other`, whose logins report no groups.
    """

    async def start(self) -> Company:
        node = self.node = await CoreNode(methods=[JwtMethod()]).bootstrap()
        await node.ask("update", "sys/mounts/team", {"type": "kv"})
        for name, text in POLICIES.items():
            await node.ask("update", f"sys/policies/acl/{name}", {"policy": text})
        self.entity = (await node.ask("update", "identity/entity", {"name": "ann"}))["id"]
        self.accessor = await self.enable("sso")
        await self.enable("other")
        self.group = (await node.ask("update", "identity/group", {"type": "external", "policies": "ops"}))["id"]
        parent = {"policies": "contractors", "member_group_ids": self.group}
        self.parent = (await node.ask("update", "identity/group", parent))["id"]
        self.alias = await self.write_alias("external")
        await self.log_in("sso", ["external"])
        self.token = (await self.log_in("other"))["client_token"]
        assert await self.readable() == {"ops"}
        return self

    async def enable(self, mount: str) -> str:
        await self.node.ask("update", f"sys/auth/{mount}", {"type": "jwt"})
        await self.node.ask("update", f"auth/{mount}/config", {"jwt_validation_pubkeys": [SIGNER.pem()]})
        role = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "ann", "token_policies": "staff"}
        await self.node.ask("update", f"auth/{mount}/role/plain", role)
        await self.node.ask("update", f"auth/{mount}/role/groups", role | {"groups_claim": "groups"})
        accessor = (await self.node.ask("read", "sys/auth"))[f"{mount}/"]["accessor"]
        alias = {"name": "ann", "mount_accessor": accessor, "canonical_id": self.entity}
        await self.node.ask("update", "identity/entity-alias", alias)
        return accessor

    async def write_alias(self, name: str, **more: str) -> str:
        alias = {"name": name, "mount_accessor": self.accessor, "canonical_id": self.group, **more}
        return (await self.node.ask("update", "identity/group-alias", alias))["id"]

    async def log_in(self, mount: str, groups: list[str] | None = None) -> dict[str, Any]:
        signed = SIGNER.token(sub="ann", exp=int(self.node.time) + 60, groups=groups)
        login = {"role": "plain" if groups is None else "groups", "jwt": signed}
        return await self.node.auth(f"auth/{mount}/login", login, token="")

    async def readable(self, token: str = "") -> set[str]:
        names = set()
        for name in ("ops", "prod"):
            with pytest.raises((NotFound, PermissionDenied)) as caught:
                await self.node.ask("read", f"team/data/{name}", token=token or self.token)
            names |= {name} if caught.type is NotFound else set()
        return names


async def delete_alias(company: Company) -> None:
    await company.node.ask("delete", f"identity/group-alias/id/{company.alias}")


async def replace_alias(company: Company) -> None:
    await delete_alias(company)
    await company.write_alias("external")


async def rename_alias(company: Company) -> None:
    await company.write_alias("admins", id=company.alias)


async def disable_mount(company: Company) -> None:
    await company.node.ask("delete", "sys/auth/sso")
    company.accessor = await company.enable("sso")


async def log_in_without_groups(company: Company) -> None:
    await company.log_in("sso")


@pytest.mark.parametrize("end", [delete_alias, replace_alias, rename_alias, disable_mount, log_in_without_groups])
async def test_grants_end_at_once_and_denials_with_a_login_that_reports_groups(end: Any) -> None:
    company = await Company().start()
    await end(company)
    assert await company.readable() == set()
    entity = await company.node.ask("read", f"identity/entity/id/{company.entity}")
    assert (entity["group_ids"], entity["lapsed_group_ids"]) == ([], [company.group, company.parent])
    for mount in ("other", "sso"):
        assert await company.readable((await company.log_in(mount))["client_token"]) == set()
    await company.node.auth("auth/token/renew-self", token=company.token)
    assert await company.readable() == set()
    await company.log_in("sso", [])
    assert await company.readable() == {"prod"}


@pytest.mark.parametrize("end", [replace_alias, log_in_without_groups])
async def test_a_login_that_reports_the_group_confirms_it(end: Any) -> None:
    company = await Company().start()
    await end(company)
    await company.log_in("other", [])
    assert await company.readable() == set()
    await company.log_in("sso", ["external"])
    assert await company.readable() == {"ops"}


async def test_grants_end_with_the_entitys_own_alias() -> None:
    company = await Company().start()
    aliases = (await company.node.ask("read", f"identity/entity/id/{company.entity}"))["aliases"]
    (alias,) = (alias for alias in aliases if alias["mount_accessor"] == company.accessor)
    await company.node.ask("delete", f"identity/entity-alias/id/{alias['id']}")
    assert await company.readable() == set()


async def test_rewriting_an_alias_unchanged_ends_nothing() -> None:
    company = await Company().start()
    alias = {"name": "external", "mount_accessor": company.accessor, "canonical_id": company.group}
    await company.node.ask("update", f"identity/group-alias/id/{company.alias}", alias)
    assert await company.readable() == {"ops"}


async def test_a_lapsed_group_still_requires_mfa() -> None:
    company = await Company().start()
    method = (await company.node.ask("update", "identity/mfa/method/totp", {"issuer": "shop"}))["method_id"]
    await company.node.ask(
        "update", "identity/mfa/method/totp/admin-generate", {"method_id": method, "entity_id": company.entity}
    )
    enforcement = {"mfa_method_ids": method, "identity_group_ids": company.group}
    await company.node.ask("update", "identity/mfa/login-enforcement/external", enforcement)
    assert (await company.log_in("sso"))["mfa_requirement"]


@pytest.mark.parametrize("end", [replace_alias, log_in_without_groups])
async def test_a_merge_keeps_a_membership_lapsed(end: Any) -> None:
    company = await Company().start()
    await end(company)
    other = (await company.node.ask("update", "identity/entity", {"name": "other"}))["id"]
    await company.node.ask(
        "update", "identity/entity/merge", {"from_entity_ids": company.entity, "to_entity_id": other}
    )
    assert await company.readable() == set()


async def test_who_can_applies_the_denial_and_not_the_grant() -> None:
    company = await Company().start()
    await company.node.ask("update", f"identity/entity/id/{company.entity}", {"policies": "staff"})
    await delete_alias(company)
    for name in ("ops", "prod"):
        question = {"path": f"team/data/{name}", "operation": "read"}
        access = await company.node.ask("update", "sys/access-analysis/path", question)
        assert not access["entities"], name


async def test_at_the_previous_level_a_deleted_alias_ends_the_grants() -> None:
    company = await Company().start()
    await set_level(company.node, FeatureLevel.V0_9)
    await delete_alias(company)
    assert await company.readable() == set()
