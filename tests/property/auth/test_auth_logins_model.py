"""Logins against a reference model: authentication, lockouts and secret ID use counts."""

import asyncio
from typing import Any

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples

from holdfast.auth.common import passwords
from holdfast.core.logins.lockout import LOCKED_S, THRESHOLD
from holdfast.proto.errors import PermissionDenied, Unauthenticated

NAMES = ("alice", "bob", "nobody")
WORDS = ("one password", "another password")

steps = st.lists(
    st.one_of(
        st.tuples(st.just("login"), st.sampled_from(NAMES), st.sampled_from(WORDS)),
        st.tuples(st.just("change"), st.sampled_from(NAMES[:2]), st.sampled_from(WORDS)),
        st.tuples(st.just("delete"), st.sampled_from(NAMES[:2])),
        st.tuples(st.just("unlock"), st.sampled_from(NAMES)),
        st.tuples(st.just("wait"), st.sampled_from((60, LOCKED_S // 2, LOCKED_S))),
    ),
    max_size=30,
)


class Model:
    """A minimal model of the expected behavior."""

    def __init__(self) -> None:
        self.passwords: dict[str, str] = {}
        self.failures: dict[str, list[float]] = {}
        self.locked: dict[str, float] = {}

    def login(self, name: str, password: str, now: float) -> str:
        if name in self.locked and now - self.locked[name] < LOCKED_S:
            return "locked"
        if self.passwords.get(name) == password:
            self.failures.pop(name, None)
            return "in"
        row = self.failures.setdefault(name, [])
        if row and now - row[-1] >= LOCKED_S:
            row.clear()
        row.append(now)
        if len(row) >= THRESHOLD:
            self.locked[name] = now
            row.clear()
        return "refused"


async def attempt(node: CoreNode, name: str, password: str) -> str:
    try:
        await node.ask("update", f"auth/userpass/login/{name}", {"password": password}, token="")
    except PermissionDenied:
        return "locked"
    except Unauthenticated:
        return "refused"
    return "in"


async def play(sequence: list[Any]) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass")
    accessor, model = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"], Model()
    for step in sequence:
        match step:
            case ("login", name, word):
                assert await attempt(node, name, word) == model.login(name, word, node.time)
            case ("change", name, word):
                await node.ask("update", f"auth/userpass/users/{name}", {"password": word})
                model.passwords[name] = word
            case ("delete", name):
                await node.ask("delete", f"auth/userpass/users/{name}")
                model.passwords.pop(name, None)
            case ("unlock", name):
                await node.ask("update", f"sys/locked-users/{accessor}/unlock/{name}")
                model.locked.pop(name, None)
            case ("wait", seconds):
                node.time += seconds
    locked = sorted(name for name, since in model.locked.items() if node.time - since < LOCKED_S)
    listed = (await node.ask("read", "sys/locked-users"))["by_namespace"]
    assert (listed[0]["mount_accessors"][0]["alias_identifiers"] if listed else []) == locked


@settings(max_examples=examples(40), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(steps)
def test_logins_and_lockouts_match_model(sequence: list[Any]) -> None:
    real = passwords.MEMORY_KIB
    passwords.MEMORY_KIB = 64  # the hash cost is irrelevant to the model
    try:
        asyncio.run(play(sequence))
    finally:
        passwords.MEMORY_KIB = real


@settings(max_examples=examples(25), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.integers(1, 6), st.lists(st.integers(1, 5), min_size=1, max_size=5))
def test_secret_id_use_count_is_exact_in_any_login_order(uses: int, waves: list[int]) -> None:
    async def main() -> None:
        node = await CoreNode().bootstrap()
        await node.ask("update", "sys/auth/approle")
        await node.ask("update", "auth/approle/role/r", {"role_id": "r", "secret_id_num_uses": uses})
        secret = (await node.ask("update", "auth/approle/role/r/secret-id"))["secret_id"]
        given = {"role_id": "r", "secret_id": secret}
        left = uses
        for wave in waves:
            tries = [node.ask("update", "auth/approle/login", given, token="") for _ in range(wave)]
            outcomes = await asyncio.gather(*tries, return_exceptions=True)
            wrong = [outcome for outcome in outcomes if isinstance(outcome, BaseException)]
            assert all(isinstance(outcome, Unauthenticated) for outcome in wrong)
            assert wave - len(wrong) == min(wave, left)
            left -= wave - len(wrong)

    asyncio.run(main())
