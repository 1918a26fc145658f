"""What the main process shares with its workers."""

from functools import partial

from holdfast.gateways.asgi import App
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.requests import RequestParts
from holdfast.server.members.addresses import find_remote_leader
from holdfast.server.workers.service import NodeParts
from holdfast.storage.batch import Record


def collect_worker_parts(
    base: BaseParts, consensus: ConsensusParts, audit: AuditParts, leader: LeaderParts, requests: RequestParts, app: App
) -> NodeParts:
    """Return the components that serve the workers' calls. app: the main process's gateways."""

    def read_record(key: bytes) -> Record | None:
        if (check_read := consensus.instrumented.check_read) is not None:
            check_read(key)
        return consensus.raft.state.get(key)

    return NodeParts(
        core=requests.core,
        handle=requests.handle_forwarded,
        hand_over=base.workers.with_seal_wait(requests.core.handle_for_worker),
        consensus=consensus.instrumented,
        read=read_record,
        barrier=consensus.barrier,
        check_awake=requests.guards.check_awake,
        rate_limiter=requests.rate_limiter,
        audit=audit.auditing.devices,
        role=lambda: consensus.replication.role,
        clock_offset_s=lambda: base.clock.offset_s,
        explain_purge_hold=consensus.clock_sync.explain_hold,
        send_clients=leader.clients.send,
        leader_address=partial(find_remote_leader, base.config, consensus.instrumented),
        app=app,
    )
