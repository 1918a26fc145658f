"""Authorization decisions are cached for later requests and for sibling paths.

A caching and a non-caching node run the same mount, policy, lock and revocation changes. Their responses and audit
entries must be equal.
"""

import asyncio
import json
from random import Random
from typing import Any

import hypothesis.strategies as st
from hypothesis import given, note, settings
from support.node.audit_lines import entry_of
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples
from support.sample_plugins.other_engines import DoorMethod

from holdfast.core.audit import AuditBroker
from holdfast.proto.errors import HoldfastError

Rules = list[tuple[str, list[str], dict[str, Any]]]
Step = tuple[Any, ...]

MOUNTS = (
    ["kv", "secret/data"] * 5
    + ["n/kv"] * 3
    + [
        "secret/metadata",
        "secret/delete",
        "secret",
        "m/x",
        "m",
        "n/secret/data",
        "n",
        "cubbyhole",
    ]
)
NAMES = ["a", "b", "c", "ann", "a/b", "a/a"] * 7 + [
    "A", "a b", "a%2fb", "+", "*", "a*", "", "a/", "/a", "a//b", "..", "ä", "a/b/a",
]  # fmt: skip
LASTS = [
    "*", "+", "a", "b", "a*", "a/*", "a/", "a/b", "+/a", "+/*", "+/+", "ann*", "", "b/*", "{{who}}", "{{who}}/*",
]  # fmt: skip
PATTERNS = ["*", "+", "+/*", "kv", "kv*", "secret/d*", "n*", "+/+/+", "+/+", "secret/*", "+/data/a", "secret/+/b"]
EVERYTHING = ["create", "read", "update", "patch", "delete", "list"]
SOME = [["deny"], ["read"], ["update", "read"], ["create"], ["create", "read"], EVERYTHING]
BOUNDS: list[dict[str, Any]] = [
    {},
    {},
    {"denied_parameters": {"version": []}},
    {"min_wrapping_ttl": "1m"},
    {"required_parameters": ["data"]},
    {"allowed_parameters": {"data": [], "k": ["1"]}},
]
DATA: dict[str, list[dict[str, Any]]] = {
    "kv": [{"k": "1"}, {"k": "2", "version": "1"}, {}],
    "secret/data": [{"data": {"k": "1"}}, {"data": {"k": "1"}, "options": {"cas": 0}}, {}],
}
OPERATIONS = ["read"] * 4 + ["update"] * 2 + ["create", "patch", "delete", "list"]
MORE: list[dict[str, Any]] = (
    [{}] * 6
    + [{"as_stored": True}] * 4
    + [
        *[{"remote_address": "192.0.2.1:1"}] * 3,
        {"wrap_ttl_s": 60},
        {"vault_api": True},
        {"vault_api": True, "as_stored": True},
    ]
)
NETWORK = {"path": "secret/data/b", "cidrs": ["10.0.0.0/24"], "mode": "enforced"}
CHANGES: list[tuple[str, str, str, dict[str, Any]]] = [
    ("", "delete", "sys/mounts/kv", {}),
    ("", "update", "sys/mounts/kv", {"type": "kv", "options": {"version": "2"}}),
    ("", "update", "sys/mounts/kv", {"type": "kv", "options": {"version": "1"}}),
    ("", "update", "sys/mounts/m", {"type": "kv", "options": {"version": "1"}}),
    ("", "update", "sys/remount", {"from": "m/x", "to": "m"}),
    ("", "update", "sys/namespaces/m", {}),
    ("n", "update", "sys/namespaces/kv", {}),
    ("", "update", "sys/namespaces/api-lock/lock/n", {}),
    *[("", "update", "sys/network-rules/rule/one", NETWORK)] * 3,
    ("", "delete", "sys/network-rules/rule/one", {}),
    ("", "update", "secret/metadata/a", {"delete_version_after": "90m", "cas_required": True}),
    ("", "delete", "sys/policies/acl/p0", {}),
]


def a_policy(random: Random) -> Rules:
    """Generate a permissive policy with a few exceptions for names in one or two folders."""
    most = random.choice([["*"], ["*"], ["+/*", "n/*"], ["kv/*", "secret/*"]])
    rules: Rules = [(pattern, EVERYTHING, {}) for pattern in most]
    for _ in range(random.randint(0, 3)):
        folder = random.choice(["kv", "secret/data", "n/kv"])
        rules.append((f"{folder}/{random.choice(LASTS)}", random.choice(SOME), {}))
    for _ in range(random.choice([0, 0, 1, 2])):
        pattern = random.choice([f"{random.choice(MOUNTS)}/{random.choice(LASTS)}", random.choice(PATTERNS)])
        rules.append((pattern, random.choice(SOME), random.choice(BOUNDS)))
    return rules


def a_step(random: Random) -> Step:
    what = random.random()
    if what < 0.86:
        operation = random.choice(OPERATIONS)
        known = NAMES if operation != "list" else ["", "", "a", "a/", "b", "n"]
        names = [random.choice(known) for _ in range(random.randint(2, 7))]
        asked = operation, random.choice(MOUNTS), names, random.randrange(4)
        return ("ask", *asked, random.choice([""] * 9 + ["n", "n/", "x"]), random.choice(MORE), random.randrange(3))
    if what < 0.94:
        return "change", *random.choice(CHANGES)
    if what < 0.975:
        return "allow", random.choice(["p0", "p1"]), a_policy(random)
    return ("wait", random.choice([10, 1800])) if what < 0.995 else ("revoke", random.randrange(3))


class Life:
    """One node's run. keeps: whether it caches."""

    name = "device"

    def __init__(self, *, keeps: bool) -> None:
        self.node = CoreNode(audit=AuditBroker([self]), methods=[DoorMethod()])
        if not keeps:
            self.node.core._cache.find = self.node.core._cache.value = lambda name: None
        self.lines: list[Any] = []
        self.tokens: list[str] = []
        self.accessor = ""

    async def record(self, entry: bytes) -> None:
        """Act as an audit device, and record the fields on which both nodes must agree."""
        line = entry_of(entry)
        said = line.request_id, line.type, line.time, line.operation, line.path, line.namespace_path, line.error
        policies = json.loads(bytes(line.caller.json))["policies"]
        warnings = json.loads(entry).get("response", {}).get("warnings", [])
        self.lines.append((*said, warnings, line.remote_address, sorted(line.data or {}), policies))

    async def begin(self, policies: list[Rules]) -> None:
        node = await self.node.bootstrap()
        plain = {"type": "kv", "options": {"version": "1"}}
        await node.ask("update", "sys/namespaces/n")
        for namespace, path in (("", "kv"), ("", "m/x"), ("n", "kv")):
            await node.ask("update", f"sys/mounts/{path}", plain, namespace=namespace)
        await node.ask("update", "sys/mounts/secret", {"type": "kv"}, namespace="n")
        await node.ask("update", "sys/auth/door", {"type": "door"})
        self.accessor = (await node.ask("read", "sys/auth"))["door/"]["accessor"]
        for number, rules in enumerate(policies):
            await self.allow(f"p{number}", rules)
        for name in ("a", "b", "a/b"):
            await node.ask("update", f"kv/{name}", {"k": "1"})
            await node.ask("update", f"secret/data/{name}", {"data": {"k": "1"}})
        self.tokens = [
            await node.token_by("auth/door/login/ann", token=""),
            await node.token_by("auth/token/create", {"policies": ["p0", "p1"], "ttl": "2h"}),
            await node.token_by("auth/token/create", {"policies": ["p1"], "type": "batch"}),
            node.token,
        ]

    async def allow(self, name: str, rules: Rules) -> None:
        who = f"{{{{identity.entity.aliases.{self.accessor}.name}}}}"
        text = [{pattern.replace("{{who}}", who): {"capabilities": can, **more}} for pattern, can, more in rules]
        await self.node.ask("update", f"sys/policies/acl/{name}", {"policy": json.dumps({"path": text})})

    async def live(self, step: Step) -> Any:
        """Run a step, and return its responses and audit entries."""
        self.lines.clear()
        kind, *what = step
        if kind == "ask":
            return await self.ask(*what), sorted(self.lines)
        try:
            if kind == "change":
                namespace, operation, path, data = what
                await self.node.ask(operation, path, data, namespace=namespace)
            elif kind == "allow":
                await self.allow(*what)
            elif kind == "revoke":
                await self.node.ask("update", "auth/token/revoke", {"token": self.tokens[what[0]]})
            else:
                self.node.time += what[0]
        except HoldfastError as error:  # such as enabling a mount twice
            return type(error)
        return None

    async def ask(
        self, operation: str, mount: str, names: list[str], who: int, namespace: str, more: dict[str, Any], which: int
    ) -> list[Any]:
        """Request names in one folder sequentially. Reads may also be concurrent, separately or together."""
        reads = operation in ("read", "list")
        known = next((data for at, data in DATA.items() if mount.removeprefix("n/") == at), [{}])
        data = {} if reads else known[which % len(known)]
        if operation == "read" and which == 1 and "secret/data" in mount:
            data = {"version": 1}
        more = {"remote_address": "10.0.0.1:1", "namespace": namespace, "token": self.tokens[who], **more}
        requests = [
            self.node.request(operation, f"{mount}/{name}", data, id=str(at), **more) for at, name in enumerate(names)
        ]
        if reads and which == 2:
            if who % 2:
                return list(map(_said, await self.node.core.read_all(requests)))
            answers = await asyncio.gather(*map(self.node.core.handle, requests), return_exceptions=True)
            return list(map(_said, answers))
        return [_said(*await asyncio.gather(self.node.core.handle(one), return_exceptions=True)) for one in requests]


def _said(answer: Any) -> Any:
    if isinstance(answer, HoldfastError):
        return type(answer), answer.message, answer.field
    assert not isinstance(answer, BaseException), answer
    if answer.wrap_info is not None:
        return "wrapped"
    data = answer.data
    if data and isinstance(data.get("keys"), list):  # in the order of the encrypted names
        data = {**data, "keys": sorted(data["keys"])}
    return data, answer.warnings, answer.mount_type


@settings(max_examples=examples(30), deadline=None)
@given(st.integers(0, 2**32))
def test_cached_decisions_equal_uncached(seed: int) -> None:
    async def main() -> None:
        random, keeps, forgets = Random(seed), Life(keeps=True), Life(keeps=False)
        policies = [a_policy(random), a_policy(random)]
        note(f"{policies}")
        await keeps.begin(policies)
        await forgets.begin(policies)
        for step in [a_step(random) for _ in range(30)]:
            note(f"{step}")
            assert await keeps.live(step) == await forgets.live(step)

    asyncio.run(main())
