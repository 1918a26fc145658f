"""An identity token verifies until it expires, unless its key pair was withdrawn. PyJWT is the verifier."""

import json
from typing import Any

import jwt
import pytest
from support.histories.dice import Dice
from support.node.core_node import CoreNode, run_due_work
from support.node.reversals import SEEDS

ALGORITHMS = ("ES256", "ES384", "EdDSA")
DURATIONS_S = (60, 3600, 20_000, 200_000)
KEYS = ("default", "other")


async def send(node: CoreNode, operation: str, path: str, **data: Any) -> Any:
    print(node.time, operation, path, data)
    response = await node.respond(operation, f"identity/oidc/{path}", data)
    return json.loads(response.raw.body) if response.raw else response.data


async def log_in(node: CoreNode) -> str:
    policy = 'path "identity/oidc/token/*" { capabilities = ["read"] }'
    await node.ask("update", "sys/policies/acl/job", {"policy": policy})
    await node.ask("update", "auth/token/roles/job", {"allowed_entity_aliases": "job"})
    return await node.token_by("auth/token/create/job", {"entity_alias": "job", "policies": ["job"]})


async def change_something(node: CoreNode, dice: Dice) -> None:
    key = dice.choice(KEYS)
    match dice.choice(("role", "replace", "key", "rotate", "wait", "wait")):
        case "role":
            await send(node, "update", "role/job", **dice.some(0.7, ttl=DURATIONS_S, key=KEYS))
        case "replace":
            await send(node, "delete", "role/job")
            await send(node, "update", "role/job", key=key, **dice.some(0.8, ttl=DURATIONS_S))
        case "key":
            settings = dice.some(0.6, algorithm=ALGORITHMS, rotation_period=DURATIONS_S)
            await send(node, "update", f"key/{key}", **settings)
        case "rotate":
            await send(node, "update", f"key/{key}/rotate")
        case "wait":
            node.time += dice.choice((70, 4000, 30_000))
            await run_due_work(node.housekeeper())


def key_id(token: str) -> str:
    return jwt.get_unverified_header(token)["kid"]


@pytest.mark.parametrize("seed", SEEDS)
async def test_token_verifies_until_it_expires_or_is_withdrawn(seed: int) -> None:
    dice = Dice(seed)
    node = await CoreNode(api_url="https://vault.example").bootstrap()
    caller = await log_in(node)
    for key in KEYS:
        settings = dice.some(0.8, verification_ttl=DURATIONS_S[:2], rotation_period=DURATIONS_S)
        await send(node, "update", f"key/{key}", algorithm=dice.choice(ALGORITHMS), **settings)
        await send(node, "update", f"role/publishes-{key}", key=key, ttl=1)
    await send(node, "update", "key/other", allowed_client_ids="*")
    await send(node, "update", "role/job", key=dice.choice(KEYS), ttl=dice.choice(DURATIONS_S))
    issued = []
    withdrawn = set()
    for _ in range(20):
        result = await node.ask("read", "identity/oidc/token/job", token=caller)
        issued.append((result["token"], result["client_id"], node.time + result["ttl"]))
        if dice.chance(0.1):
            role = await send(node, "read", "role/job")
            await send(node, "update", f"key/{role['key']}/rotate", verification_ttl=0)
            withdrawn.add(key_id(result["token"]))
        await change_something(node, dice)
        published = {jwk["kid"]: jwk for jwk in (await send(node, "read", ".well-known/keys"))["keys"]}
        assert withdrawn.isdisjoint(published)
        for token, audience, expires in dice.choices(issued, k=3):
            is_valid = node.time < expires and key_id(token) not in withdrawn
            verdict = await send(node, "update", "introspect", token=token, **dice.some(0.5, client_id=[audience]))
            assert verdict["active"] == is_valid, verdict
            if is_valid:
                options = {"verify_exp": False, "verify_iat": False}  # the clock is virtual
                jwt.decode(token, jwt.PyJWK(published[key_id(token)]), ALGORITHMS, options, audience=audience)
