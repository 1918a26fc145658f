"""Draws policies, tokens and requests, and creates them on a server.

Every pattern is derived from a path that is requested, so that the rules of a case overlap.
"""

import json
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from support.models.naive_access import CASELESS, KV_ROUTES, TEMPLATE, Holder, Rule

WORDS = ("web", "ops", "Web")
SPELLINGS = ("prod", "Prod", "PROD")

_GRANTS = (
    *[("create", "read", "update", "delete", "list")] * 4,
    ("read", "list"),
    ("read",),
    ("create", "update", "delete"),
)
"""A write always has both capabilities, so that no decision depends on whether its object exists."""

_ROLES = {
    "lists": {"allowed_policies_glob": "*", "allowed_entity_aliases": "*"},
    "orphans": {"orphan": True},
}
_ROUTES = ("create", *(f"create/{role}" for role in _ROLES))

type Write = Callable[[str, dict[str, Any], str], Awaitable[dict[str, Any]]]
"""Sends a write with a token, or with the root token for "", and returns the `auth` of its response, if any."""


class Probe(NamedTuple):
    """A request. The path of a list ends in "/"."""

    operation: str
    path: str

    @property
    def body(self) -> dict[str, Any] | None:
        if self.operation != "update":
            return None
        bodies: dict[str, dict[str, Any]] = {
            "secret/data/": {"data": {"value": "new"}},
            "secret/destroy/": {"versions": [9999]},
            "sys/": {"policy": 'path "unused" { capabilities = ["read"] }'},
            "auth/": {"token_ttl": 60},
        }
        return next(body for prefix, body in bodies.items() if self.path.startswith(prefix))

    @property
    def method(self) -> str:
        return {"read": "GET", "list": "LIST", "update": "POST", "delete": "DELETE"}[self.operation]


@dataclass(frozen=True)
class Creation:
    """A token that the token at the index `creator` creates. policies: indexes, which that token also has."""

    creator: int
    route: str
    policies: tuple[int, ...]
    is_batch: bool


@dataclass(frozen=True)
class Case:
    """The first token has an entity with the last policy, and all the other policies itself."""

    seed: int
    policies: tuple[tuple[Rule, ...], ...]
    team: str | None
    creations: tuple[Creation, ...]
    secret: str
    probes: tuple[Probe, ...]

    def holders(self, *, are_bound: bool = True) -> list[Holder]:
        """Return the tokens for the model. are_bound: false for tokens that release 0.9.0 created."""
        *own, of_entity = self.policies
        holders = [Holder((*sum(own, ()), *of_entity), self.team)]
        has_entity = [True]
        for creation in self.creations:
            has_entity.append(has_entity[creation.creator] and creation.route != "create/orphans")
            holder = Holder(sum((self.policies[index] for index in creation.policies), ()))
            if has_entity[-1]:
                holder = Holder((*holder.rules, *of_entity), self.team)
            if are_bound and creation.route != "create/lists":
                holder = replace(holder, creator=holders[creation.creator])
            holders.append(holder)
        return holders

    def describe(self) -> str:
        policies = (f"policy {index}:\n{_policy_text(rules)}" for index, rules in enumerate(self.policies))
        return "\n".join([f"seed {self.seed}, team {self.team}", *policies, *map(str, self.creations)])


def draw_case(seed: int, *, has_conditions: bool = True, has_mistakes: bool = False) -> Case:
    """has_mistakes: some denials have patterns that only an earlier release stores."""
    rng = random.Random(seed)
    secret = "/".join(rng.choices(WORDS, k=rng.randint(2, 3)))
    if seed % 3:
        probes, paths = _kv_probes(secret), [f"secret/{route}/{secret}" for route in ("data", *KV_ROUTES)]
    else:
        folder = rng.choice(CASELESS)
        paths = [folder + name for name in SPELLINGS]
        probes = [Probe(operation, path) for path in paths for operation in ("read", "update")]

    def draw_rule() -> Rule:
        if rng.random() < 0.3:
            pattern = _draw_pattern(rng, rng.choice(paths), is_denial=True)
            return Rule(_with_mistake(rng, pattern) if has_mistakes else pattern, frozenset({"deny"}))
        is_unmet = rng.random() < 0.08 and has_conditions
        return Rule(_draw_pattern(rng, rng.choice(paths), is_denial=False), frozenset(rng.choice(_GRANTS)), is_unmet)

    wide = Rule(rng.choice(["*", paths[0].partition("/")[0] + "/*"]), frozenset(_GRANTS[0]))
    policies = [tuple(draw_rule() for _ in range(rng.randint(1, 2))) for _ in range(4)]
    policies[0] += (wide,) * (rng.random() < 0.7)
    team = rng.choice([None, *WORDS])
    return Case(seed, tuple(policies), team, _draw_creations(rng, len(policies) - 1), secret, tuple(probes))


def _kv_probes(secret: str) -> list[Probe]:
    segments = secret.split("/")
    folders = ["".join(f"{segment}/" for segment in segments[:depth]) for depth in range(len(segments))]
    return [
        Probe("read", f"secret/data/{secret}"),
        Probe("update", f"secret/data/{secret}"),
        Probe("read", f"secret/metadata/{secret}"),
        *(Probe("list", f"secret/metadata/{folder}") for folder in folders),
        Probe("update", f"secret/destroy/{secret}"),
        Probe("delete", f"secret/metadata/{secret}"),
    ]


def _draw_pattern(rng: random.Random, path: str, *, is_denial: bool) -> str:
    """Return a pattern that matches a path, one of its folders, or a similar path."""
    mount, *below = path.split("/")
    is_kv = mount == "secret"
    if is_kv and is_denial and rng.random() < 0.15:
        del below[0]  # a denial without its route
    segments = [mount if rng.random() < 0.9 else "+"]
    for segment in below:
        others = ["+", "+", TEMPLATE, rng.choice(WORDS)] if segment in WORDS else ["+"]
        segments.append(segment if rng.random() < (0.7 if is_kv else 0.9) else rng.choice(others))
    if rng.random() < (0.3 if is_kv else 0.6):
        return "/".join(segments)
    kept = segments[: rng.randint(1, len(segments))]
    if kept[-1] in (*WORDS, *SPELLINGS) and rng.random() < 0.3:
        return "/".join([*kept[:-1], kept[-1][:2] + "*"])
    endings = ["/*", "/*", "/*", "/", ""] if is_kv and len(kept) > 1 else ["/*"]
    return "/".join(kept[: len(segments) - 1]) + rng.choice(endings)


def _with_mistake(rng: random.Random, pattern: str) -> str:
    return pattern.replace("/+/", rng.choice(["/+/", "/*/", "//"]), 1)


def _draw_creations(rng: random.Random, policy_count: int) -> tuple[Creation, ...]:
    held = [tuple(range(policy_count))]
    creations = []
    for remaining in reversed(range(3)):
        creator = rng.choice([0, len(held) - 1, len(held) - 1])
        held.append(tuple(index for index in held[creator] if rng.random() < (0.6 if index else 0.9)))
        route = rng.choices(_ROUTES, [4, 1, 2])[0]
        creations.append(Creation(creator, route, held[-1], is_batch=not remaining and rng.random() < 0.5))
    return tuple(creations)


def _policy_text(rules: tuple[Rule, ...]) -> str:
    blocks = []
    for rule in rules:
        condition = '\n  bound_cidrs = ["192.0.2.0/24"]\n' if rule.is_unmet else ""
        blocks.append(f'path "{rule.pattern}" {{ capabilities = {json.dumps(sorted(rule.capabilities))} {condition}}}')
    return "\n".join(blocks)


async def prepare_server(write: Write) -> None:
    """Create what all cases share. The server must have the KV version 2 mount secret/."""
    await write("sys/auth/approle", {"type": "approle"}, "")
    rules = tuple(Rule(f"auth/token/{route}", frozenset({"update"})) for route in _ROUTES)
    await write("sys/policies/acl/creator", {"policy": _policy_text(rules)}, "")
    for name, role in _ROLES.items():
        await write(f"auth/token/roles/{name}", role, "")


async def create_tokens(case: Case, write: Write) -> list[dict[str, Any]]:
    """Store a case's policies, and return the `auth` of its tokens, in the order of `Case.holders`."""
    names = [f"case-{case.seed}-{index}" for index in range(len(case.policies))]
    for name, rules in zip(names, case.policies, strict=True):
        await write(f"sys/policies/acl/{name}", {"policy": _policy_text(rules)}, "")
    first = {"policies": ["creator", *names[:-1]], "entity_alias": f"case-{case.seed}"}
    tokens = [await write("auth/token/create/lists", first, "")]
    entity = {"policies": names[-1:], "metadata": {"team": case.team} if case.team else {}}
    await write(f"identity/entity/id/{tokens[0]['entity_id']}", entity, "")
    for creation in case.creations:
        request = {
            "policies": ["creator", *(names[index] for index in creation.policies)],
            "type": "batch" if creation.is_batch else "service",
        }
        tokens.append(await write(f"auth/token/{creation.route}", request, tokens[creation.creator]["client_token"]))
    return tokens
