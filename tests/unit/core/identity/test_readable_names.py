"""A person's readable name in every report, after a single sign-on with an opaque subject."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from support.fakes.issuer import Issuer, issuer
from support.node.audit_search import AuditedNode, audited_node, rule

from holdfast.auth.jwt import OidcMethod
from holdfast.auth.jwt.browser import COMMAND_URI
from holdfast.client.cli.commands.access_analysis import format_path_access
from holdfast.proto.errors import InvalidArgument, PermissionDenied

SUBJECT = "00u8f3kq1XbT2mZp75d7"
ADDRESS = "carol@example.com"
SECRET = {"data": {"key": "value"}}


@pytest.fixture(scope="module")
def provider() -> Iterator[Issuer]:
    with issuer() as server:
        yield server


@asynccontextmanager
async def sso_node(tmp_path: Path, provider: Issuer) -> AsyncIterator[AuditedNode]:
    async with audited_node(tmp_path, methods=[OidcMethod()]) as started:
        config = {"oidc_discovery_url": provider.url, "oidc_client_id": "us", "default_role": "staff"}
        role = {"role_type": "oidc", "user_claim": "sub", "allowed_redirect_uris": COMMAND_URI}
        await started.ask("update", "sys/auth/oidc", {"type": "oidc"})
        await started.ask("update", "auth/oidc/config", config)
        await started.ask("update", "auth/oidc/role/staff", role | {"token_policies": "staff"})
        await started.write_policy("staff", rule("secret/*", "create", "read") + rule("team/*", "create", "read"))
        yield started


async def log_in(node: AuditedNode, provider: Issuer, **claims: Any) -> dict[str, Any]:
    url = (await node.ask("update", "auth/oidc/oidc/auth_url", {"redirect_uri": COMMAND_URI}, token=""))["auth_url"]
    query = {name: value for name, (value,) in parse_qs(urlsplit(url).query).items()}
    times = {"iat": int(node.time), "exp": int(node.time) + 60}
    usual = {"sub": SUBJECT, "aud": "us", "iss": provider.url, "nonce": query["nonce"]}
    provider.id_token = provider.token(**usual | times | claims)
    response = await node.respond("read", "auth/oidc/oidc/callback", {"state": query["state"], "code": "any"}, token="")
    return response.auth


async def name_of(node: AuditedNode, auth: dict[str, Any]) -> str:
    return (await node.ask("read", f"identity/entity/id/{auth['entity_id']}"))["readable_name"]


async def test_every_report_names_the_person_beside_the_id(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider, email=ADDRESS)
        entity_id = carol["entity_id"]
        await node.ask("update", f"identity/entity/id/{entity_id}", {"policies": "staff"})
        await node.ask("update", "secret/data/db", SECRET, token=carol["client_token"])

        (entry,) = (await node.search(path="secret/data/db"))["entries"]
        (group,) = (await node.search(path="secret/data/db", group_by="entity_id"))["groups"]
        access = await node.analyze("path", path="secret/data/db")
        (token,) = (token for token in access["tokens"] if token["entity_id"])
        analysis = await node.analyze("token", accessor=carol["accessor"])
        (change,) = (await node.analyze("policy", name="staff", policy=rule("other", "read")))["changes"]
        for row in (entry, group, token, analysis, change):
            assert (row["entity_id"], row["readable_name"]) == (entity_id, ADDRESS)
        assert entry["display_name"] == f"oidc-{SUBJECT}"
        assert [(entity["id"], entity["readable_name"]) for entity in access["entities"]] == [(entity_id, ADDRESS)]
        assert f"oidc-{SUBJECT} ({ADDRESS})" in format_path_access(access)
        assert (await node.ask("read", "secret/metadata/db"))["readable_names"] == {entity_id: ADDRESS}
        assert (await node.ask("list", "identity/entity/id"))["key_info"][entity_id]["readable_name"] == ADDRESS


@pytest.mark.parametrize(
    ("claims", "name"),
    [
        ({"email": ADDRESS, "name": "Carol"}, ADDRESS),
        ({"email": ADDRESS, "email_verified": False, "name": "Carol Müller"}, "Carol Müller"),
        ({"email": " ", "preferred_username": "carol"}, "carol"),
        ({"email": ["a@example.com"], "upn": "carol@corp"}, "carol@corp"),
        ({"name": "carol\nroot"}, SUBJECT),
        ({"name": "\N{RIGHT-TO-LEFT OVERRIDE}lorac"}, SUBJECT),
        ({"name": "c" * 129}, SUBJECT),
        ({}, SUBJECT),
    ],
)
async def test_name_comes_from_the_first_usable_claim(
    tmp_path: Path, provider: Issuer, claims: dict[str, Any], name: str
) -> None:
    async with sso_node(tmp_path, provider) as node:
        assert await name_of(node, await log_in(node, provider, **claims)) == name


async def test_name_follows_the_provider_until_an_operator_names_the_entity(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider, email=ADDRESS)
        await log_in(node, provider)
        assert await name_of(node, carol) == ADDRESS
        await log_in(node, provider, email="carol@example.org")
        assert await name_of(node, carol) == "carol@example.org"
        await node.ask("update", f"identity/entity/id/{carol['entity_id']}", {"name": "entity_of_carol"})
        assert await name_of(node, carol) == "entity_of_carol"


async def test_claimed_name_decides_nothing_and_changes_no_other_field(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider)
        path = f"identity/entity/id/{carol['entity_id']}"
        await node.write_policy("own", rule("sys/mounts", "read"))
        await node.ask("update", path, {"policies": "own"})
        before = await node.ask("read", path)
        node.time += 1
        again = await log_in(node, provider, email=ADDRESS)
        assert await node.ask("read", path) == before | {"readable_name": ADDRESS}
        assert again["metadata"] == carol["metadata"]
        other = await log_in(node, provider, sub="another", email=ADDRESS)
        assert other["entity_id"] != carol["entity_id"]
        with pytest.raises(PermissionDenied):
            await node.ask("read", "sys/mounts", token=other["client_token"])


async def test_alias_that_is_given_to_another_person_loses_its_name(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider, email=ADDRESS)
        (alias,) = (await node.ask("read", f"identity/entity/id/{carol['entity_id']}"))["aliases"]
        await node.ask("update", f"identity/entity-alias/id/{alias['id']}", {"name": "00uOther"})
        assert await name_of(node, carol) == "00uOther"


async def test_role_id_is_never_a_name(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        await node.ask("update", "sys/auth/machines", {"type": "approle"})
        await node.ask("update", "auth/machines/role/shop", {"bind_secret_id": False, "token_bound_cidrs": "0.0.0.0/0"})
        role_id = (await node.ask("read", "auth/machines/role/shop/role-id"))["role_id"]
        accessor = (await node.ask("read", "sys/auth/machines"))["accessor"]
        alias = await node.ask("update", "identity/entity-alias", {"name": role_id, "mount_accessor": accessor})
        assert await name_of(node, {"entity_id": alias["canonical_id"]}) == ""
        login = await node.auth("auth/machines/login", {"role_id": role_id}, token="", remote_address="10.0.0.1:1")
        assert await name_of(node, login) == "shop"


async def test_namespace_does_not_learn_the_names_of_its_parent(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider, email=ADDRESS)
        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "2"}}, namespace="team")
        await node.ask("update", "kv/data/db", SECRET, token=carol["client_token"], namespace="team")
        await node.write_policy("owner", rule("*", "read", "update", "sudo"), "team")
        owner = (await node.create_token("owner", namespace="team"))["client_token"]
        for token, name in ((node.token, ADDRESS), (owner, "")):
            asked = {"token": token, "namespace": "team"}
            (entry,) = (await node.ask("update", "sys/audit-search", {"path": "kv/data/db"}, **asked))["entries"]
            names = (await node.ask("read", "kv/metadata/db", **asked)).get("readable_names", {})
            assert (entry["readable_name"], names.get(carol["entity_id"], "")) == (name, name)


async def test_login_page_learns_only_the_visible_auth_methods(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        visible = {"listing_visibility": "unauth"}
        await node.ask("update", "sys/mounts/secret/tune", visible)
        assert await node.ask("read", "sys/internal/ui/login-methods", token="") == {"methods": []}
        await node.ask("update", "sys/auth/oidc/tune", visible)
        listed = await node.ask("read", "sys/internal/ui/login-methods", token="")
        assert listed == {"methods": [{"path": "oidc/", "type": "oidc"}]}


async def test_questions_accept_every_displayed_name(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider, email=ADDRESS)
        other = await log_in(node, provider, sub="other", email=carol["entity_id"])
        for login in (carol, other):
            await node.ask("update", f"secret/data/{login['entity_id']}", SECRET, token=login["client_token"])
        entity_name = (await node.ask("read", f"identity/entity/id/{carol['entity_id']}"))["name"]
        labels = (f"{ADDRESS} ({entity_name})", f"oidc-{SUBJECT} ({ADDRESS})", f"{ADDRESS} (token-ci)")
        names = (ADDRESS, f" {ADDRESS.upper()} ", SUBJECT, f"oidc-{SUBJECT}", entity_name, carol["entity_id"], *labels)
        for asked in (*({"person": name} for name in names), {"display_name": ADDRESS}):
            (entry,) = (await node.search(path="secret", **asked))["entries"]
            assert entry["entity_id"] == carol["entity_id"], asked

        access = await node.analyze("path", path="secret/db", person=ADDRESS)
        assert [token["accessor"] for token in access["tokens"]] == [carol["accessor"]]
        assert access["totals"]["roles"] == 0

        question = {"path": "secret/db", "person": ADDRESS}
        assert (await node.ask("update", "sys/why-denied", question))["allowed"]
        await node.ask("update", "auth/token/revoke-accessor", {"accessor": carol["accessor"]})
        explanation = await node.ask("update", "sys/why-denied", question)
        assert not explanation["allowed"]
        assert "no stored token" in explanation["notes"][-1]


async def test_ambiguous_name_asks_who_is_meant_until_the_entities_are_merged(tmp_path: Path, provider: Issuer) -> None:
    async with sso_node(tmp_path, provider) as node:
        carol = await log_in(node, provider, email=ADDRESS)
        await node.ask("update", "secret/data/db", SECRET, token=carol["client_token"])
        namesake = (await node.ask("update", "identity/entity", {"name": ADDRESS}))["id"]
        for path in ("sys/audit-search", "sys/access-analysis/path", "sys/why-denied"):
            with pytest.raises(InvalidArgument, match="Which one") as raised:
                await node.ask("update", path, {"path": "secret/db", "person": ADDRESS})
            assert carol["entity_id"] in raised.value.message
            assert namesake in raised.value.message
            with pytest.raises(InvalidArgument, match="no entity has this name"):
                await node.ask("update", path, {"path": "secret/db", "person": "carol@example.org"})

        await node.ask(
            "update", "identity/entity/merge", {"from_entity_ids": carol["entity_id"], "to_entity_id": namesake}
        )
        (entry,) = (await node.search(path="secret/db", person=ADDRESS))["entries"]
        assert entry["entity_id"] == carol["entity_id"]
