"""A performance secondary without its primary completes logins that store what an identity provider has returned."""

import asyncio
import json

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm
from support.fakes.google_cloud import google_cloud
from support.samples.gcp import ENGINE
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.auth import github, ldap
from holdfast.auth.aws import AwsMethod, api, documents
from holdfast.auth.azure import AzureMethod
from holdfast.auth.common import jwt_keys
from holdfast.auth.common.jwt_keys import FRESH_S
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.gcp import GcpMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated, Unavailable, Unreachable

pytestmark = pytest.mark.loopback_only


async def lose(primary: ServedCluster, secondary: ServedCluster) -> None:
    await secondary.catch_up(primary)
    secondary.disconnect(primary)
    await asyncio.sleep(2)


@virtual
async def test_signing_keys_and_lookups_are_stored_locally() -> None:
    with google_cloud() as cloud:
        async with primary_and_secondary(GcpMethod()) as (primary, secondary):

            async def log_in() -> None:
                token = cloud.identity_token(ENGINE, "vault/web")
                await secondary.auth("auth/gcp/login", {"role": "web", "jwt": token}, token="")

            cloud.clock = lambda: secondary.time
            await primary.ask("update", "sys/auth/gcp", {"type": "gcp"})
            await primary.ask("update", "auth/gcp/config", {**cloud.login_config(), "iam_alias": "unique_id"})
            await primary.ask("update", "auth/gcp/role/web", {"type": "iam", "bound_service_accounts": ENGINE})
            await lose(primary, secondary)
            for elapsed_s in (0, FRESH_S, 60):
                secondary.time += elapsed_s
                await log_in()
            assert cloud.calls["/www/oauth2/v3/certs"] == 2
            cloud.forbidden_projects.add("shop")
            with pytest.raises(Unauthenticated):
                await log_in()

            secondary.reconnect(primary)
            cloud.outage = "/other"
            await primary.ask("update", "auth/gcp/config", {"custom_endpoint": {"api": f"{cloud.url}/other"}})
            await secondary.catch_up(primary)
            with pytest.raises(Unavailable, match="JWT issuer"):  # the previous issuer's keys no longer apply
                await log_in()


@virtual
async def test_known_ec2_instance_logs_in_and_renews(monkeypatch: pytest.MonkeyPatch) -> None:
    def verify_document(data, _certificates):
        instance_id, started = data["pkcs7"].split()
        return documents.Document(instance_id, "1", "eu-west-1", "ami-1", started)

    monkeypatch.setattr(documents, "verify_document", verify_document)
    monkeypatch.setattr(api, "instance", lambda _, name: api.Instance(name, "1", "ami-1", "", "", ""))
    async with primary_and_secondary(AwsMethod()) as (primary, secondary):
        await primary.ask("update", "sys/auth/aws", {"type": "aws"})
        config = {"endpoint": "http://127.0.0.1:1", "access_key": "a", "secret_key": "s"}
        await primary.ask("update", "auth/aws/config/client", config)
        role = {"auth_type": "ec2", "bound_ami_id": "ami-1", "allow_instance_migration": True}
        await primary.ask("update", "auth/aws/role/web", role)
        await secondary.catch_up(primary)
        login = {"role": "web", "pkcs7": "i-1 2026-01-01", "nonce": "n"}
        token = await secondary.token_by("auth/aws/login", login, token="")
        await lose(primary, secondary)

        await secondary.auth("auth/token/renew-self", token=token)
        await secondary.auth("auth/aws/login", login, token="")
        with pytest.raises(Unauthenticated):
            await secondary.auth("auth/aws/login", login | {"nonce": "other"}, token="")
        for unused_document in ("i-2 2026-01-01", "i-1 2026-01-02"):  # another cluster could accept it too
            with pytest.raises(Unavailable):
                await secondary.auth("auth/aws/login", login | {"pkcs7": unused_document}, token="")


def unreachable(*_: object) -> None:
    raise Unreachable("the provider is down")


@virtual
async def test_local_groups_apply_until_the_primary_records_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(github, "member", lambda _url, _organization, team: github.Member("ada", (team,), 1))
    async with primary_and_secondary(github.GithubMethod()) as (primary, secondary):
        await primary.ask("update", "sys/auth/github", {"type": "github"})
        config = {"organization": "acme", "organization_id": 7, "base_url": "http://127.0.0.1:1"}
        await primary.ask("update", "auth/github/config", config)
        await primary.ask("update", "auth/github/map/teams/web", {"value": "web"})
        await lose(primary, secondary)
        token = await secondary.token_by("auth/github/login", {"token": "web"}, token="")
        await secondary.auth("auth/token/renew-self", token=token)
        secondary.reconnect(primary)
        await primary.auth("auth/github/login", {"token": "other"}, token="")
        await secondary.catch_up(primary)
        monkeypatch.setattr(github, "member", unreachable)
        with pytest.raises(FailedPrecondition):
            await secondary.auth("auth/token/renew-self", token=token)


@pytest.mark.parametrize("method", ["github", "ldap"])
@virtual
async def test_group_that_was_gained_during_an_outage_can_be_lost(monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    groups = ["web"]
    monkeypatch.setattr(github, "member", lambda *_: github.Member("ada", tuple(groups), 1))
    monkeypatch.setattr(ldap, "authenticate_user", lambda *_: Person("cn=ada", tuple(groups)))
    if method == "github":
        config = {"organization": "acme", "organization_id": 7, "base_url": "http://127.0.0.1:1"}
        mapping = "auth/m/map/teams/admin", {"value": "admin"}
        login = "auth/m/login", {"token": "t"}
    else:
        config = {"url": "ldaps://127.0.0.1:1", "userdn": "dc=test"}
        mapping = "auth/m/groups/admin", {"policies": "admin"}
        login = "auth/m/login/ada", {"password": "p"}
    async with primary_and_secondary(github.GithubMethod(), ldap.LdapMethod()) as (primary, secondary):
        await primary.ask("update", "sys/auth/m", {"type": method})
        await primary.ask("update", "auth/m/config", config)
        await primary.ask("update", *mapping)
        await primary.auth(*login, token="")
        await lose(primary, secondary)
        groups.append("admin")
        token = await secondary.token_by(*login, token="")
        assert "admin" in (await secondary.auth("auth/token/renew-self", token=token))["policies"]

        secondary.reconnect(primary)
        groups.remove("admin")
        await primary.auth(*login, token="")  # the primary's record does not change
        await secondary.catch_up(primary)
        await asyncio.sleep(10)
        with pytest.raises(FailedPrecondition):
            await secondary.auth("auth/token/renew-self", token=token)
        groups.append("admin")
        await secondary.auth("auth/token/renew-self", token=await secondary.token_by(*login, token=""))


@pytest.mark.parametrize("method", ["jwt", "azure"])
@virtual
async def test_key_that_is_withdrawn_during_an_outage_stays_rejected(
    monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    keys = {name: rsa.generate_private_key(65537, 2048) for name in ("old", "new")}
    published = "old"

    def fetch_jwks(*_: str) -> str:
        key = RSAAlgorithm.to_jwk(keys[published].public_key(), as_dict=True)
        return json.dumps({"keys": [key | {"kid": published}]})

    async def log_in(cluster: ServedCluster, key_id: str) -> None:
        claims = {"iss": "https://issuer.test/t", "tid": "t", "aud": "app", "sub": "ada", "oid": "ada"}
        token = jwt.encode(
            claims | {"exp": int(cluster.time) + 60}, jwt.Key.load(keys[key_id], "RS256"), headers={"kid": key_id}
        )
        await cluster.auth("auth/m/login", {"role": "web", "jwt": token}, token="")

    monkeypatch.setattr(jwt_keys, "fetch_jwks", fetch_jwks)
    config, role = {
        "jwt": ({}, {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "app"}),
        "azure": ({"tenant_id": "t", "resource": "app"}, {"bound_service_principal_ids": "ada"}),
    }[method]
    async with primary_and_secondary(JwtMethod(), AzureMethod()) as (primary, secondary):
        await primary.ask("update", "sys/auth/m", {"type": method})
        await primary.ask("update", "auth/m/config", {"jwks_url": "https://127.0.0.1:1", **config})
        await primary.ask("update", "auth/m/role/web", role)
        await log_in(primary, "old")
        await lose(primary, secondary)
        published = "new"
        for _ in ("without the primary", "with it"):
            secondary.time += 600
            await log_in(secondary, "new")
            with pytest.raises(Unauthenticated):
                await log_in(secondary, "old")
            secondary.reconnect(primary)
            await asyncio.sleep(10)
