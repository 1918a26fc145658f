"""A performance secondary without its primary completes logins that store what an identity provider has returned."""

import asyncio

import pytest
from support.clusters import primary_and_secondary
from support.clusters.served import ServedCluster
from support.google_cloud import google_cloud
from support.samples.gcp import ENGINE
from support.virtual_time import virtual

from holdfast.auth import github
from holdfast.auth.common.jwt_keys import FRESH_S
from holdfast.auth.gcp import GcpMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated, Unavailable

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
                jwt = cloud.identity_token(ENGINE, "vault/web")
                await secondary.auth("auth/gcp/login", {"role": "web", "jwt": jwt}, token="")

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
        with pytest.raises(FailedPrecondition):
            await secondary.auth("auth/token/renew-self", token=token)
