"""GitHub logins, against a mock of GitHub's API."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from structlog.testing import capture_logs
from support.fakes.github import ACME, OTHER, GitHub
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.node.attention import attention_items
from support.node.core_node import CoreNode

from holdfast.auth.github import GithubMethod, member
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unavailable


@pytest.fixture
def github() -> Iterator[GitHub]:
    found = GitHub()
    with stub_http_server(found.answer) as found.url:
        yield found


async def node_with(github: GitHub, organization: str = "Acme") -> CoreNode:
    node = await CoreNode(methods=[GithubMethod()]).bootstrap()
    await node.ask("update", "sys/auth/github", {"type": "github"})
    config = {"organization": organization, "base_url": f"{github.url}/", "token_policies": "staff"}
    await node.ask("update", "auth/github/config", config)
    await node.ask("update", "auth/github/map/teams/dev-team", {"value": "dev"})
    await node.ask("update", "auth/github/map/teams/ops", {"value": "ops"})
    return node


async def login(node: CoreNode, token: str) -> dict[str, Any]:
    return await node.auth("auth/github/login", {"token": token}, token="")


async def refused(node: CoreNode, token: str) -> str:
    """Return the logged rejection reason."""
    with pytest.raises(Unauthenticated, match="GitHub token is invalid"), capture_logs() as logs:
        await login(node, token)
    return str(next(line["reason"] for line in logs if line["event"] == "login_refused"))


async def test_members_get_the_policies_of_their_teams(github: GitHub) -> None:
    node = await node_with(github)
    found = await login(node, "ghp_ada")
    assert found["policies"] == ["default", "dev", "staff"], "a team of another organisation counts for nothing"
    assert found["metadata"] == {"username": "Ada", "org": "Acme"}
    assert "not in the organization" in await refused(node, "ghp_eve")
    assert "rejected the token" in await refused(node, "ghp_guessed")
    token = found["client_token"]
    await node.core.handle(node.request("update", "auth/token/renew-self", token=token))
    await node.ask("update", "auth/github/map/users/ada", {"value": "own"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=token))
    assert "own" in (await login(node, "ghp_ada"))["policies"]
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=token))


async def test_organization_is_matched_by_id_among_many_memberships(github: GitHub) -> None:
    node = await node_with(github)
    assert (await node.ask("read", "auth/github/config"))["organization_id"] == 7
    many = [{"login": f"o-{number}", "id": 1000 + number} for number in range(150)]
    github.people["ghp_ada"] = ("Ada", [*many, {"login": "renamed", "id": 7}], [])
    await login(node, "ghp_ada")
    github.people["ghp_ada"] = ("Ada", [{"login": "Acme", "id": 9}], [])  # the name's new owner
    assert "not in the organization" in await refused(node, "ghp_ada")
    with pytest.raises(InvalidArgument, match="organization_id"):
        await node_with(github, "hidden")


async def test_no_team_is_ignored(github: GitHub, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await node_with(github)
    teams = [{"name": name, "slug": name, "organization": ACME} for name in (*map(str, range(1000)), "ops")]
    github.people["ghp_ada"] = ("Ada", [ACME], teams)
    assert "ops" in (await login(node, "ghp_ada"))["policies"]
    monkeypatch.setattr("holdfast.auth.github.PAGES_MAX", 2)
    with pytest.raises(FailedPrecondition, match="200 or more"):
        await login(node, "ghp_ada")


def test_a_token_that_cannot_list_its_teams_is_rejected() -> None:
    def answer(asked: ReceivedRequest) -> tuple[int, bytes]:
        return (403, b"{}") if asked.path.startswith("/user/teams") else GitHub().answer(asked)

    with stub_http_server(answer) as url:
        assert member(url, 7, "ghp_ada") is None


@pytest.mark.parametrize("body", [b'{"login": "ada"}', b'"ada"', b"7"])
def test_non_github_server_rejects_logins(body: bytes) -> None:
    with stub_http_server(lambda _: (200, body)) as url, pytest.raises(Unavailable, match="check base_url"):
        member(url, 1, "x")


async def test_a_renamed_account_keeps_its_entity(github: GitHub) -> None:
    node = await node_with(github)
    entity_id = (await login(node, "ghp_ada"))["entity_id"]
    await node.ask("update", f"identity/entity/id/{entity_id}", {"disabled": True})
    github.people["ghp_ada"] = ("Lovelace", [ACME], [])
    with pytest.raises(PermissionDenied, match="disabled"):
        await login(node, "ghp_ada")
    await node.ask("update", f"identity/entity/id/{entity_id}", {"disabled": False})
    assert (await login(node, "ghp_ada"))["entity_id"] == entity_id


async def test_a_renamed_account_does_not_take_the_entity_of_its_names_next_owner(github: GitHub) -> None:
    node = await node_with(github)
    await login(node, "ghp_ada")
    github.people |= {"ghp_ada": ("Lovelace", [ACME], []), "ghp_next": ("Ada", [ACME], [])}
    entity_id = (await login(node, "ghp_next"))["entity_id"]
    assert (await login(node, "ghp_ada"))["entity_id"] != entity_id


@pytest.mark.parametrize("had_own_name", [False, True])
async def test_next_owner_of_a_name_does_not_inherit_its_entity(github: GitHub, had_own_name: bool) -> None:
    node = await node_with(github)
    former = (await login(node, "ghp_ada"))["entity_id"]
    await node.ask("update", "identity/group", {"policies": "payroll", "member_entity_ids": former})
    github.people["ghp_next"] = ("Grace", [ACME], [])
    own = (await login(node, "ghp_next"))["entity_id"] if had_own_name else None
    github.people["ghp_next"] = ("ADA", [ACME], [])
    first, second = await login(node, "ghp_next"), await login(node, "ghp_next")
    assert not first["identity_policies"]
    assert former != first["entity_id"] == second["entity_id"] == (own or first["entity_id"])


async def test_operators_alias_links_the_next_owner_of_a_name(github: GitHub) -> None:
    node = await node_with(github)
    entity_id = (await login(node, "ghp_ada"))["entity_id"]
    (alias,) = (await node.ask("read", f"identity/entity/id/{entity_id}"))["aliases"]
    await node.ask("update", f"identity/entity-alias/id/{alias['id']}", {"canonical_id": entity_id})
    github.people["ghp_next"] = ("Ada", [ACME], [])
    assert (await login(node, "ghp_next"))["entity_id"] == entity_id


async def test_next_owner_of_a_name_sheds_no_restriction_and_gains_nothing_by_retrying(github: GitHub) -> None:
    node = await node_with(github)
    former = (await login(node, "ghp_ada"))["entity_id"]
    method = (await node.ask("update", "identity/mfa/method/totp", {"issuer": "Acme"}))["method_id"]
    enforcement = {"mfa_method_ids": [method], "identity_entity_ids": [former]}
    await node.ask("update", "identity/mfa/login-enforcement/ada", enforcement)
    await node.ask("update", f"identity/entity/id/{former}", {"disabled": True})
    github.people["ghp_next"] = ("Ada", [ACME], [])
    with pytest.raises(PermissionDenied, match="disabled"):
        await login(node, "ghp_next")
    await node.ask("update", f"identity/entity/id/{former}", {"disabled": False})
    with pytest.raises(PermissionDenied):
        await node.auth("auth/github/login", {"token": "ghp_next"}, token="", mfa=(f"{method}:000000",))
    assert (await login(node, "ghp_next"))["mfa_requirement"]
    assert not (await node.ask("read", f"identity/entity/id/{former}"))["aliases"]


@pytest.mark.parametrize("message", ["API rate limit exceeded", "You have exceeded a secondary rate limit"])
def test_throttling_is_not_reported_as_an_invalid_token(message: str) -> None:
    body = json.dumps({"message": message}).encode()
    with stub_http_server(lambda _: (403, body)) as url, pytest.raises(Unavailable, match="retry later"):
        member(url, 7, "ghp_ada")


async def renew(node: CoreNode, auth: dict[str, Any]) -> dict[str, Any]:
    return await node.auth("auth/token/renew-self", token=auth["client_token"])


async def count_fallbacks(node: CoreNode) -> int:
    return sum(item["reason"] == "fallback" for item in await attention_items(node))


@pytest.mark.parametrize(
    "people",
    [{"ghp_ada": ("Ada", [OTHER], [])}, {"ghp_ada": ("Ada", [ACME], [])}, {}],
    ids=["organization", "team", "access token"],
)
async def test_renewal_fails_after_a_loss_at_github(github: GitHub, people: dict[str, Any]) -> None:
    node = await node_with(github)
    auth = await login(node, "ghp_ada")
    await renew(node, auth)
    github.people = people
    with pytest.raises(FailedPrecondition):
        await renew(node, auth)
    with pytest.raises(FailedPrecondition):
        await node.auth("auth/token/renew-accessor", {"accessor": auth["accessor"]})


@pytest.mark.parametrize("name", ["Ada", "Lovelace"])
async def test_renewal_ends_a_group_membership_and_an_outage_does_not_restore_it(github: GitHub, name: str) -> None:
    node = await node_with(github)
    await node.ask("delete", "auth/github/map/teams/dev-team")
    accessor = (await node.ask("read", "sys/auth"))["github/"]["accessor"]
    group = await node.ask("update", "identity/group", {"type": "external", "policies": "admin"})
    alias = {"name": "dev-team", "mount_accessor": accessor, "canonical_id": group["id"]}
    await node.ask("update", "identity/group-alias", alias)
    auth = await login(node, "ghp_ada")
    assert "admin" in (await renew(node, auth))["policies"]
    github.people["ghp_ada"] = (name, [ACME], [])
    assert "admin" not in (await renew(node, auth))["policies"]
    github.error = (503, b"")
    assert "admin" not in (await renew(node, auth))["policies"]


async def test_renewal_during_an_outage_uses_the_last_teams_and_is_reported(github: GitHub) -> None:
    node = await node_with(github)
    auth = await login(node, "ghp_ada")
    github.error = (503, b"")
    assert "dev" in (await renew(node, auth))["policies"]
    assert await count_fallbacks(node) == 1
    github.error = None
    await renew(node, auth)
    assert await count_fallbacks(node) == 0


@pytest.mark.parametrize("error", [(429, b""), (403, b"API rate limit exceeded"), (400, b""), (200, b"no")])
async def test_rate_limits_and_invalid_responses_start_no_fallback(github: GitHub, error: tuple[int, bytes]) -> None:
    node = await node_with(github)
    auth = await login(node, "ghp_ada")
    github.error = error
    for _ in range(12):  # more failures than open a breaker
        with pytest.raises(Unavailable):
            await renew(node, auth)
    github.error = None
    await renew(node, auth)
    assert await count_fallbacks(node) == 0


async def test_access_token_is_neither_returned_nor_sent_to_another_server(github: GitHub) -> None:
    node = await node_with(github)
    with capture_logs() as logs:
        auth = await login(node, "ghp_ada")
        lookup = await node.ask("read", "auth/token/lookup-self", token=auth["client_token"])
        entity = await node.ask("read", f"identity/entity/id/{auth['entity_id']}")
        assert "ghp_ada" not in repr((auth, lookup, entity, await renew(node, auth), logs))
    received: list[ReceivedRequest] = []
    with stub_http_server(lambda request: received.append(request) or github.answer(request)) as url:
        await node.ask("update", "auth/github/config", {"base_url": url, "organization_id": 7})
        with pytest.raises(FailedPrecondition):
            await renew(node, auth)
    assert not received


async def test_token_without_a_stored_access_token_renews_with_the_last_teams(
    github: GitHub, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await node_with(github)
    with monkeypatch.context() as patch:
        patch.setattr("holdfast.auth.github.ACCESS_TOKEN", ":unused")
        patch.setattr("holdfast.auth.github._BASE_URL", ":unused")
        auth = await login(node, "ghp_ada")
    github.people["ghp_ada"] = ("Ada", [ACME], [])
    await renew(node, auth)
    await login(node, "ghp_ada")
    with pytest.raises(FailedPrecondition):
        await renew(node, auth)
