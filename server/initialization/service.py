"""Self-initialization: the loop that takes a cluster from empty nodes to serving clients."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.initialize import Initialization
from holdfast.cluster.seal.recipients import Recipients
from holdfast.cluster.seal.seal import SealManager
from holdfast.common.path_threads import run_for_path
from holdfast.core.request import Request, Response
from holdfast.proto import unseal_keys
from holdfast.proto.errors import AlreadyInitialized, Conflict, FailedPrecondition, InvalidArgument, Unimplemented
from holdfast.server.initialization.backups import NO_LASTING_TARGET
from holdfast.server.initialization.obstacle import Obstacle
from holdfast.server.initialization.progress import InitializationGate, Progress, load_progress, store_progress
from holdfast.server.initialization.runner import TIMEOUT_S, RequestRunner
from holdfast.server.initialization.settings import NEEDS_SEAL, InitializeSettings, load_recipients
from holdfast.server.initialization.survey import Survey
from holdfast.server.initialization.voters import confirm_voters, expect_voters
from holdfast.server.join.automatic import AutomaticJoin
from holdfast.server.seal.provider_enrolment import ProviderEnrolment
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Put
from holdfast.storage.transaction import Transaction

POLL_S = 1.0
"""The pause while this node waits to lead or to be unsealed."""

RETRY_S = 4.0
"""The mean pause after an obstacle. It is random, so that nodes that tried to found a cluster together diverge."""

IDLE_S = 30.0

log = structlog.stdlib.get_logger(__name__)


@dataclass(kw_only=True, eq=False, repr=False)
class SelfInitialization:
    """Runs on every node, because one without the section must report an unfinished initialization too."""

    settings: InitializeSettings | None
    has_declared_seal: bool
    has_lasting_target: bool
    consensus: Consensus
    seal: SealManager
    barrier: Callable[[], Barrier]
    gate: InitializationGate
    survey: Survey
    join: AutomaticJoin
    enrolment: ProviderEnrolment
    bootstrap: Callable[[Transaction], Awaitable[str]]
    """Writes the first records, and returns the root token."""
    handle: Callable[[Request], Awaitable[Response]]
    """Serves a request although the gate is closed."""
    event: Callable[..., None]
    runtime: Runtime
    _problem: str = ""
    _logged: tuple[str, str] | None = None

    def advise(self) -> str:
        """Return the sentence for the node's status, or "" if it is not initializing itself."""
        is_creating = self.settings is not None and not self.seal.initialized
        is_continuing = self.gate.is_pending() and self.consensus.leader_id()  # a lost quorum has its own advice
        if not (is_creating or is_continuing):
            return ""
        if self._problem and self.join.cluster_exists and self.join.problem and not self.consensus.status().peers:
            return f"Self-initialization waits: {self._problem}. This node is waiting to join: {self.join.problem}."
        if self._problem:
            return f"Self-initialization waits: {self._problem}."
        if is_creating and not self.survey.contacts.has_listened:
            return "Self-initialization waits a few seconds: this node listens for the members of an existing cluster."
        return "The cluster initializes itself once all nodes run. If it does not finish, see the leader's status."

    async def step(self) -> float:
        """Do whatever is possible now, and return the pause. This is a LeaderLoop step."""
        try:
            if self.settings is not None and not self.seal.initialized:
                await self._create_cluster(self.settings)
                self._problem = ""
            if self.gate.is_pending():
                await self._continue()
        except Obstacle as obstacle:
            self._problem = obstacle.summary
            if self._logged != (obstacle.summary, obstacle.detail):
                self._logged = (obstacle.summary, obstacle.detail)
                log.warning("self_initialization_waits", reason=obstacle.summary, message=obstacle.detail)
            return RETRY_S * (0.5 + self.runtime.random_bytes(1)[0] / 256)
        return POLL_S if self.seal.sealed or self.gate.is_pending() else IDLE_S

    async def _create_cluster(self, settings: InitializeSettings) -> None:
        await self.survey.contacts.listen()
        if self.seal.initialized:  # it has joined a cluster meanwhile
            return
        is_member = bool(self.consensus.status().peers)
        founders = await self.survey.find_founders()
        if not self.has_declared_seal:
            raise Obstacle(NEEDS_SEAL)
        try:
            recipients = await run_for_path("initialization files", lambda: load_recipients(settings))
        except (InvalidArgument, Unimplemented) as error:
            raise Obstacle("initialize.pgp_keys cannot be used; see this node's log", error.message) from None
        if not is_member:
            try:
                await self.join.found_cluster()
            except Conflict, FailedPrecondition:
                raise Obstacle("another node or request is founding the cluster") from None
        if self.consensus.leads():
            await self._create_keys(recipients, settings.threshold, founders)

    async def _create_keys(self, recipients: Recipients, threshold: int, founders: Collection[str]) -> None:
        """Commit the keys, the providers' wraps, the encrypted unseal keys and the progress in one batch."""
        for warning in recipients.find_weaknesses():
            log.warning("unseal_key_holder_unfit", message=f"initialize.pgp_keys: {warning}")

        async def bootstrap(txn: Transaction) -> None:
            store_progress(txn, Progress(root_token=await self.bootstrap(txn), client=self.runtime.random_bytes(16)))
            expect_voters(txn, founders)

        async def make_records(new: Initialization[None]) -> Sequence[Put]:
            keys = unseal_keys.EncryptedUnsealKeys(
                set_id=new.config.set_id.hex(),
                threshold=new.config.threshold,
                fingerprints=recipients.fingerprints(),
                keys=recipients.encrypt(new.shares.texts),
            )
            wraps = await self.enrolment.wrap_new_key(new)
            self.survey.check_no_contact()  # the providers may have been slow
            return [*wraps, Put(unseal_keys.RECORD_KEY, unseal_keys.encode(keys))]

        try:
            await self.seal.initialize(
                shares=len(recipients.keys), threshold=threshold, bootstrap=bootstrap, auto_unseal=make_records
            )
        except AlreadyInitialized:
            return
        except (FailedPrecondition, InvalidArgument) as error:
            raise Obstacle("an auto-unseal provider fails; see this node's log", error.message) from None

    async def _continue(self) -> None:
        await self.consensus.read_barrier(timeout_s=TIMEOUT_S)
        progress = await load_progress(Transaction(self.consensus, self.barrier()))
        if progress is None:
            return
        self._problem = progress.problem
        if not self.consensus.leads():
            return
        runner = RequestRunner(
            consensus=self.consensus, barrier=self.barrier, handle=self.handle, runtime=self.runtime, progress=progress
        )
        try:
            await confirm_voters(self.consensus, Transaction(self.consensus, self.barrier()))
            await runner.run(self._require_settings().requests)
        except Obstacle as obstacle:
            await runner.report(obstacle.summary)
            raise
        log.info("self_initialized")
        self.event("self_initialized")
        if not self.has_lasting_target:
            log.warning("self_initialization_may_repeat", message=NO_LASTING_TARGET.sentence)

    def _require_settings(self) -> InitializeSettings:
        if self.settings is None:
            raise Obstacle("the leader's configuration has no initialize section; add it, and restart that node")
        return self.settings
