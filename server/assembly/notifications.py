"""The job that sends notifications."""

from collections.abc import Sequence

from holdfast.cluster.raft.consensus import Transition, TransitionListener
from holdfast.core.attention.scan import MountChecks
from holdfast.core.core import Core
from holdfast.core.notifications.logins import OwnerLogins
from holdfast.core.notifications.notifier import Notifier
from holdfast.core.notifications.rights import OwnerRights
from holdfast.core.notifications.services import Services
from holdfast.core.notifications.survey import Survey
from holdfast.core.watch.event_source import EventSource
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.telemetry.notifications import NotificationCollector
from holdfast.storage.transaction import Transaction


def build_notifier(
    base: BaseParts, consensus: ConsensusParts, leader: LeaderParts, core: Core, source: EventSource
) -> Notifier:
    """Create the job. Call this after the event stream has set its listener of the writes."""
    raft = consensus.raft
    stream = raft.on_transitions
    tracker = consensus.replication.state_tracker

    def listen(tail: TransitionListener | None) -> None:
        def note(transitions: Sequence[Transition]) -> None:
            stream(transitions)
            assert tail is not None
            tail(transitions)

        raft.on_transitions = stream if tail is None else note

    def transaction() -> Transaction:
        return Transaction(consensus.instrumented, consensus.barrier())

    rights = OwnerRights(core.scheduled_requests, OwnerLogins(leader.upkeep.methods), source.event_types)
    survey = Survey(
        checks=MountChecks(leader.upkeep.engines, leader.upkeep.methods, base.runtime.explain_purge_hold),
        read_fallbacks=leader.destinations.read_fallbacks,
        rights=rights,
        transaction=transaction,
        runtime=base.runtime,
    )
    services = Services(
        consensus=consensus.instrumented,
        log=raft,
        transaction=transaction,
        source=source,
        rights=rights,
        survey=survey,
        check_side_effects=consensus.replication.fence.check_side_effects,
        runtime=base.runtime,
        cluster_name=base.config.cluster_name,
    )
    notifier = Notifier(services, listen, lambda: tracker.whole and not tracker.closed)
    base.metrics.add_collector(NotificationCollector(notifier))
    return notifier
