"""Cached decisions while writes wait in the log.

No write takes effect after its grant is revoked, at any log position, and no later read succeeds.
"""

import asyncio
from collections import deque
from collections.abc import Iterable
from typing import Any

import hypothesis.strategies as st
from hypothesis import given, settings
from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus, written
from support.pytest_plugins.examples import examples

from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.proto.errors import HoldfastError
from holdfast.storage.batch import Batch

OFFICE = "192.0.2.1:1"

POLICY = 'path "secret/data/*" {\n capabilities = ["create", "read", "update"]\n}'

WAYS = {
    "its token is revoked": ("update", "auth/token/revoke", "token"),
    "the token above is revoked": ("update", "auth/token/revoke", "parent"),
    "its policy is deleted": ("delete", "sys/policies/acl/app", ""),
    "its policy denies it": ("update", "sys/policies/acl/app", "policy"),
    "the mount is disabled": ("delete", "sys/mounts/secret", ""),
    "a network rule refuses it": ("update", "sys/network-rules/rule/none", "rule"),
}


class Log(LocalConsensus):
    """While `holds` is set, batches wait until the test applies them. applied: the proposers of the applied batches."""

    def __init__(self) -> None:
        super().__init__()
        self.holds = False
        self.waiting: deque[tuple[str, Batch, asyncio.Future[Outcome]]] = deque()
        self.took_effect: list[str] = []

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        if not self.holds:
            return await super().propose(batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=may_wait)
        task = asyncio.current_task()
        assert task is not None
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self.waiting.append((task.get_name(), batch, future))
        return await future

    def stable_position(self, keys: Iterable[bytes]) -> int | None:
        if not self.holds:
            return super().stable_position(keys)
        return 0 if {key for _, batch, _ in self.waiting for key in written(batch)}.isdisjoint(keys) else None

    def apply_next(self) -> None:
        if self.waiting:
            name, batch, future = self.waiting.popleft()
            outcome = self.apply(batch)
            if isinstance(outcome, Applied):
                self.took_effect.append(name)
            future.set_result(outcome)


STEPS = st.lists(st.sampled_from(["write", "write", "read", "turn", "turn", "turn", "apply"]), max_size=25)


@settings(max_examples=examples(50), deadline=None)
@given(before=STEPS, after=STEPS, way=st.sampled_from(sorted(WAYS)))
def test_cached_decision_never_outlives_its_grant(before: list[str], after: list[str], way: str) -> None:
    async def main() -> None:
        log = Log()
        node = await CoreNode(log).bootstrap()

        async def token_of(maker: str, **data: Any) -> str:
            made = await node.auth("auth/token/create", data, token=maker)
            token: str = made["client_token"]
            return token

        await node.ask("update", "sys/policies/acl/app", {"policy": POLICY})
        parent = await token_of(node.token)
        token = await token_of(parent, policies=["app"])

        async def use(number: int, operation: str = "update") -> None:
            data = {"data": {"n": number}} if operation == "update" else None
            await node.ask(operation, f"secret/data/{number % 2}", data, token=token, remote_address="10.0.0.1:1")

        for number in range(4):  # create, then update, so that both decisions are cached
            await use(number)
        log.holds = True
        operation, path, what = WAYS[way]
        data = {
            "token": {"token": token},
            "parent": {"token": parent},
            "": {},
            "policy": {"policy": POLICY.replace('"create", "read", "update"', '"deny"')},
            "rule": {"path": "secret/*", "cidrs": ["192.0.2.0/24"], "mode": "enforced"},
        }[what]
        tasks: list[asyncio.Task[Any]] = []
        late_reads: list[asyncio.Task[Any]] = []
        for number, step in enumerate([*before, "end", *after], 1):
            if step == "turn":
                await asyncio.sleep(0)
            elif step == "apply":
                log.apply_next()
            elif step == "end":
                tasks.append(asyncio.create_task(node.ask(operation, path, data, remote_address=OFFICE), name="end"))
            else:
                begun = asyncio.create_task(use(number) if step == "write" else use(0, "read"), name=step)
                tasks.append(begun)
                if step == "read" and "end" in log.took_effect:
                    late_reads.append(begun)
        while not all(task.done() for task in tasks):
            log.apply_next()
            await asyncio.sleep(0)
        await asyncio.gather(*tasks, return_exceptions=True)
        assert log.took_effect.count("end") == 1
        assert "write" not in log.took_effect[log.took_effect.index("end") :]
        assert all(isinstance(read.exception(), HoldfastError) for read in late_reads)

    asyncio.run(main())
