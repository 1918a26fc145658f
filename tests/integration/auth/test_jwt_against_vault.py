"""JWT and OIDC logins grant what they grant in a real Vault that has the same provider."""

import time
from collections.abc import Iterator
from typing import Any

import pytest
from support.core_node import CoreNode
from support.issuer import Issuer, issuer
from support.login_pair import LoginPair
from support.vault_server import VaultServer, vault_server

from holdfast.auth.jwt import JwtMethod

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]


@pytest.fixture(scope="module")
def vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


@pytest.fixture
def provider() -> Iterator[Issuer]:
    with issuer() as server:
        yield server


def signed(provider: Issuer, **claims: Any) -> str:
    now = int(time.time())
    return provider.token(**{"iss": provider.url, "sub": "ada", "aud": "us", "iat": now, "exp": now + 3600} | claims)


async def mounted(vault: VaultServer, provider: Issuer, **config: Any) -> LoginPair:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    node.time = time.time() + 1800  # within the validity of every token of the test
    pair = LoginPair(node, vault)
    await pair.enable("jwt", oidc_discovery_url=provider.url, jwt_supported_algs="ES256", **config)
    await pair.add_external_group("ops")
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "us"}
    await pair.write("role/plain", **role)
    await pair.write("role/grouped", **role, groups_claim="groups")
    return pair


async def identity_policies(pair: LoginPair, logins: tuple[dict[str, Any], ...], action: str = "lookup") -> list[Any]:
    """Look up or renew the node's and Vault's token, and return their identity policies afterwards."""
    ours, theirs = ({"token": auth["client_token"]} for auth in logins)
    await pair.node.core.handle(pair.node.request("update", f"auth/token/{action}", ours))
    pair.vault.write_data(f"auth/token/{action}", data=theirs)
    tokens = (
        await pair.node.ask("update", "auth/token/lookup", ours),
        pair.vault.write_data("auth/token/lookup", data=theirs)["data"],
    )
    return [token.get("identity_policies") or [] for token in tokens]


async def test_login_without_groups_ends_external_memberships(vault: VaultServer, provider: Issuer) -> None:
    pair = await mounted(vault, provider)
    earlier = await pair.login("login", role="grouped", jwt=signed(provider, groups=["ops"]))
    assert await identity_policies(pair, earlier, "renew") == [["ops"], ["ops"]]
    assert await pair.policies("login", role="plain", jwt=signed(provider)) == [["default"]] * 2
    assert await identity_policies(pair, earlier) == [[], []]


@pytest.mark.parametrize(("first", "last"), [("grouped", "plain"), ("plain", "grouped")])
async def test_renewal_keeps_the_groups_of_the_last_login_unlike_vault(
    vault: VaultServer, provider: Issuer, first: str, last: str
) -> None:
    pair = await mounted(vault, provider)
    earlier = await pair.login("login", role=first, jwt=signed(provider, groups=["ops"]))
    await pair.login("login", role=last, jwt=signed(provider, groups=["ops"]))
    granted = {"grouped": ["ops"], "plain": []}
    assert await identity_policies(pair, earlier, "renew") == [granted[last], granted[first]]
