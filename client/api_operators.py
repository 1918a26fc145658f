"""The operator API: sealing, cluster membership and autopilot. `api.py` lists the errors that any call can raise."""

from datetime import timedelta

from holdfast.client.api import Run
from holdfast.client.calls import autopilot, raft, replica, sys
from holdfast.client.operator_results import (
    AutopilotConfiguration,
    AutopilotState,
    ClusterUnseal,
    Health,
    InitResult,
    Leader,
    PeerList,
    ReplicaState,
    SealStatus,
    ServiceStatus,
)


class Sys:
    """Initialization, sealing and health.

    `seal_status`, `unseal`, `seal` and `health` always go to the first address. To reach another node, create a client
    for it.
    """

    def __init__(self, run: Run) -> None:
        self._run = run

    def init(self, *, shares: int = 0, threshold: int = 0) -> InitResult:
        """Initialize the cluster, and return the only copy of the key shares and the root token.

        shares: the number of key shares, from 1 to 255; 0 means 5.
        threshold: the number of shares required to unseal; 0 means 3, or `shares` if that is smaller.

        Raises AlreadyInitialized.

            made = client.sys.init(shares=5, threshold=3)
            client.token = made.root_token
        """
        return self._run(sys.init(shares, threshold))

    def seal_status(self) -> SealStatus:
        """Return the node's seal status. Needs no token.

        sealed = client.sys.seal_status().sealed
        """
        return self._run(sys.seal_status())

    def unseal(self, share: str = "", *, reset: bool = False) -> SealStatus:
        """Submit one key share or, with `reset`, discard the shares submitted so far. Needs no token.

        Raises Uninitialized, or ShareRejected for a share that is mistyped, repeated or from another set.

            for share in shares[:3]:
                status = client.sys.unseal(share)
        """
        return self._run(sys.unseal(share, reset=reset))

    def unseal_cluster(self, share: str) -> ClusterUnseal:
        """Submit one key share to unseal all nodes. Needs no token.

        At the threshold, this node unseals and sends the root key to every other member; `members` has the outcome for
        each. Submit every share with this method. A node that is already unsealed also accepts shares, to unseal the
        others.

        Raises the same errors as `unseal`.

            for share in shares[:3]:
                ceremony = client.sys.unseal_cluster(share)
        """
        return self._run(sys.unseal_cluster(share))

    def seal(self) -> None:
        """Seal the node. It discards its keys and serves no requests, but continues to vote and replicate.

        client.sys.seal()
        """
        self._run(sys.seal())

    def health(self) -> Health:
        """Return the node's health state. Needs no token.

        if client.sys.health().state is HealthState.ACTIVE: ...
        """
        return self._run(sys.health())

    def service_status(self) -> ServiceStatus:
        """Return whether the node serves reads and writes, the failure tolerance and the cluster's modes.

        can_restart_a_node = bool(client.sys.service_status().failure_tolerance)
        """
        return self._run(sys.service_status())

    def leader(self) -> Leader:
        """Return the current leader. Needs no token.

        address = client.sys.leader().leader_address
        """
        return self._run(sys.leader())

    def step_down(self) -> str:
        """Transfer leadership to another node, and return that node's ID.

        next_leader = client.sys.step_down()
        """
        return self._run(sys.step_down())


class Raft:
    """Cluster membership. Every method except `replica_state` needs a token with `sudo`."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def join(self, node_id: str, *, cluster_address: str, api_address: str, force: bool = False) -> int:
        """Add a node as a learner, which becomes a voter once it has caught up. Return the log index of the change.

        Raises FailedPrecondition if the node's cluster address is unreachable, unless `force` is set.

            client.raft.join("node-4", cluster_address="10.0.0.4:8201", api_address="10.0.0.4:8200")
        """
        return self._run(raft.join(node_id, cluster_address, api_address, force=force))

    def list_peers(self) -> PeerList:
        """Return the members, as seen by the leader.

        leader = next(peer for peer in client.raft.list_peers().peers if peer.leader)
        """
        return self._run(raft.list_peers())

    def remove_peer(self, node_id: str, *, force: bool = False) -> int:
        """Permanently remove a node, and return the log index of the change.

        Raises NotFound for an unknown node, and FailedPrecondition if the remaining voters have no healthy majority.
        `force` allows the removal even if they must catch up first.

            client.raft.remove_peer("node-4")
        """
        return self._run(raft.remove_peer(node_id, force=force))

    def replica_state(self) -> ReplicaState:
        """Return the state digests of the node at the first address. Needs no token.

        digest = client.raft.replica_state().state_digest
        """
        return self._run(replica.state())

    def autopilot_state(self) -> AutopilotState:
        """Return the members' health, as seen by the leader.

        tolerance = client.raft.autopilot_state().failure_tolerance
        """
        return self._run(autopilot.state())

    def autopilot_config(self) -> AutopilotConfiguration:
        """Return the autopilot configuration.

        config = client.raft.autopilot_config()
        """
        return self._run(autopilot.get_configuration())

    def set_autopilot_config(
        self,
        *,
        cleanup_dead_servers: bool | None = None,
        dead_server_last_contact_threshold: timedelta | None = None,
        min_quorum: int | None = None,
        server_stabilization_time: timedelta | None = None,
        last_contact_threshold: timedelta | None = None,
        max_trailing_logs: int | None = None,
    ) -> AutopilotConfiguration:
        """Update the autopilot configuration. Arguments that are None are unchanged. Raises InvalidArgument.

        client.raft.set_autopilot_config(cleanup_dead_servers=True, min_quorum=3)
        """
        return self._run(
            autopilot.set_configuration(
                cleanup_dead_servers=cleanup_dead_servers,
                dead_server_last_contact_threshold=dead_server_last_contact_threshold,
                min_quorum=min_quorum,
                server_stabilization_time=server_stabilization_time,
                last_contact_threshold=last_contact_threshold,
                max_trailing_logs=max_trailing_logs,
            )
        )
