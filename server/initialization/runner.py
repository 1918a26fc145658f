"""Runs the declared requests on the leader, from wherever an earlier run stopped, and revokes the root token."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Any

import structlog
from msgspec import to_builtins
from msgspec.structs import asdict, replace

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common import json_codec
from holdfast.common.path_threads import run_for_path
from holdfast.core.mounts.scope import ROOT
from holdfast.core.request import Request, RequestId, Response
from holdfast.core.tokens import store as tokens
from holdfast.proto.errors import (
    AuditFailed,
    Conflict,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    Sealed,
    Unauthenticated,
)
from holdfast.server.initialization.obstacle import Obstacle
from holdfast.server.initialization.progress import PROGRESS_PATH, RESULTS_PATH, Progress, load_progress, store_progress
from holdfast.server.initialization.settings import DeclaredRequest, EvaluatedRequest, parse_request
from holdfast.server.initialization.values import History, evaluate
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.transaction import Transaction

TIMEOUT_S = 30.0

_RESULT_BYTES_MAX = MAX_BATCH_BYTES // 2
"""A larger result is not stored, so later requests cannot refer to it."""

_INTERRUPTIONS = (AuditFailed, NoLeader, NotLeader, OutcomeUnknown, Overloaded, Sealed)
"""Errors that say nothing about the request. It is retried with the same id, even with `allow_failure`."""

log = structlog.stdlib.get_logger(__name__)


@dataclass(kw_only=True, eq=False, repr=False)
class RequestRunner:
    """One run. Each write requires the progress that this run last saw, so a deposed leader cannot overwrite it."""

    consensus: Consensus
    barrier: Callable[[], Barrier]
    handle: Callable[[Request], Awaitable[Response]]
    runtime: Runtime
    progress: Progress

    async def run(self, requests: Sequence[DeclaredRequest]) -> None:
        """Finish the initialization. Raises Obstacle, and the errors of `propose`."""
        txn = await self._begin()
        history = {
            key: json_codec.loads(await txn.get(f"{RESULTS_PATH}/{key}") or b"{}") for key in self.progress.completed
        }
        for declared in requests:
            if declared.key not in history:
                history[declared.key] = await self._complete(declared.key, await self._attempt(declared, history))
        await self._finish()

    async def report(self, problem: str) -> None:
        """Store why the run has stopped."""
        await self._update(problem=problem)

    async def _attempt(self, declared: DeclaredRequest, history: History) -> dict[str, Any]:
        """Return the request's entry for the history."""
        try:
            evaluated = await run_for_path("initialization files", partial(_evaluate_request, declared, history))
        except InvalidArgument as error:
            raise self._obstacle(declared, error) from None
        if evaluated is None:
            return {}
        result: dict[str, Any] = {"request": to_builtins(evaluated)}
        is_resumed = self.progress.started == declared.key
        if not is_resumed:
            await self._update(started=declared.key, sequence=self.progress.sequence + 1)
        term = self.consensus.leader_term()
        try:
            response = await self.handle(self._build_request(evaluated, is_resumed=is_resumed))
            if response.status >= HTTPStatus.BAD_REQUEST:
                raise FailedPrecondition(f"the response has status {response.status}")
        except Fatal:
            raise
        except HoldfastError as error:
            if isinstance(error, _INTERRUPTIONS) or self.consensus.leader_term() != term:
                raise self._obstacle(declared, error) from None
            if not evaluated.allow_failure:
                await self._update(started="")
                raise self._obstacle(declared, error) from None
            log.warning("self_initialization_request", name=declared.name, reason=error.reason, message=error.message)
            return result
        log.info("self_initialization_request", name=declared.name, warnings=response.warnings)
        return result | {"response": {"data": response.data, "auth": response.auth, "warnings": response.warnings}}

    def _build_request(self, evaluated: EvaluatedRequest, *, is_resumed: bool) -> Request:
        progress = self.progress
        request_id = RequestId(progress.client, progress.sequence, age_ms=int(is_resumed))
        return Request(
            operation=evaluated.operation,
            path=evaluated.path.strip("/"),
            namespace=evaluated.namespace,
            data=evaluated.data,
            token=progress.root_token if evaluated.token is None else evaluated.token,
            id=self.runtime.random_bytes(16).hex(),
            request_id=request_id if evaluated.operation.writes else None,
            remote_address="127.0.0.1:0",
            timeout_s=TIMEOUT_S,
            vault_api=True,
        )

    def _obstacle(self, declared: DeclaredRequest, error: HoldfastError) -> Obstacle:
        return Obstacle(
            f"the request {declared.name} failed with {error.reason}, and is retried. Fix the cause that"
            f" {self.consensus.status().node_id} has logged, or correct the request and restart the nodes",
            error.message,
        )

    async def _complete(self, key: str, result: dict[str, Any]) -> Any:
        """Record a request as completed, and return its result as a later run would read it."""
        encoded = json_codec.dumps(result).encode()
        if len(encoded) > _RESULT_BYTES_MAX:
            encoded = b"{}"
        txn = await self._begin()
        txn.put(f"{RESULTS_PATH}/{key}", encoded)
        await self._store(
            txn, replace(self.progress, completed=(*self.progress.completed, key), started="", problem="")
        )
        return json_codec.loads(encoded)

    async def _finish(self) -> None:
        """Revoke the root token and admit clients, in one batch."""
        txn = await self._begin()
        view = txn.view(tokens.tokens_prefix(ROOT))
        with suppress(Unauthenticated):  # a declared request has revoked it
            await tokens.revoke(view, await tokens.lookup(view, self.progress.root_token, now=self.runtime.now()))
        for key in self.progress.completed:
            txn.delete(f"{RESULTS_PATH}/{key}")
        txn.delete(PROGRESS_PATH)
        await self._commit(txn)

    async def _update(self, **changes: Any) -> None:
        if (progress := replace(self.progress, **changes)) != self.progress:
            await self._store(await self._begin(), progress)

    async def _begin(self) -> Transaction:
        txn = Transaction(self.consensus, self.barrier())
        if await load_progress(txn) != self.progress:
            raise Conflict("another leader has continued the initialization")
        return txn

    async def _store(self, txn: Transaction, progress: Progress) -> None:
        store_progress(txn, progress)
        await self._commit(txn)
        self.progress = progress

    async def _commit(self, txn: Transaction) -> None:
        if isinstance(await self.consensus.propose(txn.batch(), timeout_s=TIMEOUT_S), Conflicted):
            raise Conflict("the progress of the initialization was changed concurrently")


def _evaluate_request(declared: DeclaredRequest, history: History) -> EvaluatedRequest | None:
    """Return None if `when` skips the request. Its other sources are then not read."""
    if not parse_request({"when": evaluate(declared.when, history)}).is_wanted:
        return None
    return parse_request(evaluate(asdict(declared), history))
