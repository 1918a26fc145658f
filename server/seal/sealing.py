"""Assembles the components around a node's seal: the quorum guard, auto-unseal and root key transfer."""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from holdfast.cluster.changes import Changes
from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.key_manager import KeyManager
from holdfast.cluster.seal.key_receiver import KeyReceiver
from holdfast.cluster.seal.key_sender import KeySender, UnsealResult
from holdfast.cluster.seal.providers.contract import ProviderError
from holdfast.cluster.seal.providers.declarations import read_declarations
from holdfast.cluster.seal.providers.manager import ProviderManager
from holdfast.cluster.seal.providers.processes import ProviderProcesses
from holdfast.cluster.seal.providers.wraps import ProviderWraps
from holdfast.cluster.seal.quorum_guard import QuorumGuard, RemovalGuard
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.config import SealSettings
from holdfast.server.seal.metrics import KeyCollector, SealProviderCollector
from holdfast.server.seal.provider_enrolment import ProviderEnrolment
from holdfast.server.seal.provider_entries import ProviderEntries
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.barrier import Barrier


class Sealing:
    """The seal components of one node. `wraps` and `providers` are public, for `sys/seal-provider`.

    event: records an audit event, given its name and fields.
    trusts: returns whether a member may receive the root key.
    config_file: the node.yaml from which auto-unseal provider credentials are reloaded.
    memory: the file that persists the digests of rejected provider credentials across restarts.
    """

    def __init__(
        self,
        settings: SealSettings,
        *,
        node_id: str,
        seal: SealManager,
        consensus: Consensus,
        calls: PeerCalls,
        metrics: Metrics,
        config_file: Path | None = None,
        memory: Path | None = None,
        event: Callable[..., None],
        trusts: Callable[[str], Awaitable[bool]],
        check_secondaries: Callable[[], None] = lambda: None,
        changes: Changes,
        runtime: Runtime,
    ) -> None:
        self._removal = RemovalGuard(seal, consensus)
        self._guard = QuorumGuard(
            seal,
            consensus,
            enabled=settings.seal_on_quorum_loss,
            grace_s=settings.grace_s,
            runtime=runtime,
            on_sealed=metrics.sealed_on_quorum_loss,
        )

        def handed_over(why: str, receiver: str, outcome: str) -> None:
            metrics.root_key_handover(why, outcome)
            event("root_key_handover", why=why, receiver=receiver, outcome=outcome)

        self._key_sender = KeySender(
            seal,
            consensus,
            calls,
            node_id=node_id,
            share_with_peers=settings.shares_with_peers,
            runtime=runtime,
            check=self._guard.check_awake,
            trusts=trusts,
            on_handover=handed_over,
        )
        self.wraps = ProviderWraps(
            seal,
            consensus,
            node_id=node_id,
            credentials=ProviderEntries(settings.providers, config_file),
            runtime=runtime,
            calls=ProviderProcesses(memory=memory),
            declarations=read_declarations(settings.provider_keys, settings.providers),
        )
        self.providers = ProviderManager(
            self.wraps,
            seal,
            consensus,
            interval_s=settings.check_interval_s,
            runtime=runtime,
            confirm_unseal=self._guard.meet_members,
            on_unsealed=lambda name, kind: event("unsealed_by_provider", provider=name, provider_type=kind),
        )
        self.root_rotation = RootRotation(
            consensus,
            seal,
            renew_wraps=self.wraps.renewed,
            unseal_members=lambda: self._key_sender.unseal_members(rotated=True),
            check_secondaries=check_secondaries,
            runtime=runtime,
        )
        keys = KeyManager(
            consensus, seal, runtime=runtime, on_rotation=lambda term, why: event("keyring_rotated", term=term, why=why)
        )
        changes.observe(keys.count_encryptions)
        self._keys = LeaderLoop(
            "keys", keys.step, changes=changes, runtime=runtime, on_failure=metrics.leader_work_failed
        )
        self.enrolment = ProviderEnrolment(
            settings,
            consensus=consensus,
            seal=seal,
            calls=calls,
            wraps=self.wraps,
            manager=self.providers,
            event=event,
            runtime=runtime,
        )
        self._enrolment = LeaderLoop(
            "unseal providers", self.enrolment.step, runtime=runtime, on_failure=metrics.leader_work_failed
        )
        metrics.add_collector(KeyCollector(keys))
        metrics.add_collector(
            SealProviderCollector(lambda: self.providers.statuses, lambda: self.providers.differences)
        )
        is_auto = settings.on_quorum_return == "auto"
        self._receiver = KeyReceiver(
            seal,
            consensus,
            calls,
            node_id=node_id,
            ask=settings.unseals_from_peers,
            first=self.providers.unseal if is_auto else None,
            lost_quorum=lambda: self._guard.lost_quorum,
            runtime=runtime,
        )

    def start(self) -> None:
        """Start the guards, the background jobs and automatic unsealing. Call once, after the seal is loaded."""
        self._guard.start()
        self._removal.start()
        self.providers.start()
        self._keys.start()
        self._enrolment.start()
        self._receiver.start()

    async def stop(self) -> None:
        """Stop all components. Idempotent, and safe without `start`."""
        await self._key_sender.stop()
        await self._receiver.stop()
        await self._enrolment.stop()
        await self._keys.stop()
        await self.providers.stop()
        self._removal.stop()
        self._guard.stop()

    @property
    def barrier(self) -> Barrier:
        return self._guard.barrier

    def check(self) -> None:
        self._guard.check()

    @property
    def is_waking(self) -> bool:
        """Whether the last check found that this node was paused, and must not serve yet."""
        return self._guard.is_waking

    def on_waking_change(self, listener: Callable[[], None]) -> None:
        """Set the single listener that is called when `is_waking` changes while the node is unsealed."""
        self._guard.on_waking_change = listener

    def check_awake(self) -> None:
        """Raise NoLeader while this node is outdated, or has not caught up after a pause."""
        self._guard.check_awake()

    def check_leader(self) -> None:
        """Raise NoLeader like `check_awake`, and if only its contact with a majority keeps this node unsealed."""
        self._guard.check_leader()

    def seconds_until_seal(self) -> float | None:
        """Return how long this node stays unsealed without further quorum contact, or None if there is no limit."""
        return self._guard.seconds_until_seal()

    async def recover_root_key(self, name: str) -> bytes:
        """Decrypt the root key with an auto-unseal provider. Raises NotFound, or FailedPrecondition if decryption
        fails.
        """
        record = (await self.wraps.read()).require(name)
        try:
            return await self.wraps.recover(record)
        except ProviderError as error:
            raise FailedPrecondition(f"the seal provider cannot decrypt the root key: {error.message}") from None

    async def unseal_members(self) -> Sequence[UnsealResult]:
        """Send the root key to the other members, and return the result for each."""
        return await self._key_sender.unseal_members()
