"""A leader and a follower in one event loop, with a hook between the follower's evaluation and the leader."""

import secrets
from collections.abc import Awaitable, Callable
from typing import Any

from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Outcome, Role
from holdfast.core.pipeline.submission import Submission
from holdfast.core.request import Request, Response
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.keyring import Keyring


class Pair:
    """A leader and a follower. in_transit: runs once, between the next batch's evaluation and its arrival."""

    def __init__(
        self, follower_audit: Any = None, engines: Any = (), methods: Callable[[], Any] = tuple, **leader_settings: Any
    ) -> None:
        keyring = Keyring.generate(secrets.token_bytes)
        consensus = LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
        self.leader = CoreNode(keyring=keyring, engines=engines, methods=methods(), **leader_settings)
        self.follower = CoreNode(
            consensus,
            keyring=keyring.without(()),
            forwarder=self,
            submitter=self,
            audit=follower_audit,
            engines=engines,
            methods=methods(),
        )
        self.leader.consensus.attach(consensus)
        self.forwarded: list[str] = []
        self.outcomes: list[Outcome] = []
        self.in_transit: Callable[[], Awaitable[object]] | None = None

    async def start(self) -> Pair:
        self.follower.token = (await self.leader.bootstrap()).token
        return self

    async def forward(self, _leader_id: str, request: Request) -> Response:
        self.forwarded.append(request.path)
        return await self.leader.core.handle(request)

    async def submit(self, _leader_id: str, submission: bytes, _timeout_s: float) -> Outcome:
        step, self.in_transit = self.in_transit, None
        if step is not None:
            await step()
        self.outcomes.append(await self.leader.core.leader_link.receiver.receive("node-2", submission))
        return self.outcomes[-1]

    async def approle(self, config: dict[str, Any] | None = None, **role: Any) -> dict[str, str]:
        """Create a role, and return its credentials."""
        ask = self.leader.ask
        await ask("update", "sys/auth/approle", {"type": "approle", "config": config or {}})
        await ask("update", "auth/approle/role/app", {"token_ttl": "1h", **role})
        secret_id = (await ask("update", "auth/approle/role/app/secret-id"))["secret_id"]
        return {**await ask("read", "auth/approle/role/app/role-id"), "secret_id": secret_id}

    def rotate(self, *nodes: CoreNode) -> None:
        revision = self.leader.consensus.apply(Batch(puts=(Put(b"\x00keyring", b"rotated"),))).revision
        keyring = self.leader.barrier.keyring.rotated(secrets.token_bytes)
        for node in nodes:
            node.barrier.adopt(keyring.without(()), Precondition(b"\x00keyring", revision))

    def submission(self, *preconditions: Precondition) -> Submission:
        batch = Batch(puts=(Put(b"\x01x", b"y"),), preconditions=preconditions)
        return Submission(batch, "", True, 1, 10, self.leader.time + 10)
