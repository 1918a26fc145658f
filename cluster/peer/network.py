"""A node's peer network: Raft links and calls between nodes, over one mutual TLS 1.3 port.

This module wires together the other modules of the package. See DESIGN.md.
"""

import asyncio
import enum
import secrets
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

import structlog

from holdfast.cluster.peer.backoff import Backoff
from holdfast.cluster.peer.call_client import CallLink, call_once
from holdfast.cluster.peer.call_server import CallServer
from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.peer.dialer import Dialer, RaftLink, split_address
from holdfast.cluster.peer.frames import RAFT_FRAME_BYTES_MAX, FrameTooLarge
from holdfast.cluster.peer.greeter import EMPTY_GREETER, Greeter
from holdfast.cluster.peer.history_check import ANY_HISTORY, HistoryCheck
from holdfast.cluster.peer.incoming import Incoming, RaftInbox
from holdfast.cluster.peer.links import OnMessage, OnSession
from holdfast.cluster.peer.listener import Listener
from holdfast.cluster.peer.remote import RemoteCluster
from holdfast.cluster.peer.session import Judge, Session, SessionOwner, accept_any_lineage
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.peer.stats import Counters, PeerStats, RateLimitedLog
from holdfast.cluster.peer.tls import Contexts, Kind, PeerTls, load_contexts, remote_contexts
from holdfast.common.file_copies import FileCopies, copy_files
from holdfast.common.tasks import SupervisedTasks
from holdfast.proto.errors import InvalidArgument, Unavailable

REMOTE_CONNECT_S = 5.0
"""The connect timeout for a node of another cluster, which may be far away."""

DISTRUST_PAUSE_S = 1.0
"""The pause between two peers when sessions are closed after the removal of a CA. A leader so keeps its quorum."""


class _Lifecycle(enum.Enum):
    NEW = "new"
    RUNNING = "running"
    STOPPED = "stopped"


def _deny_all(_node_id: str, _kind: Kind) -> bool:
    return False


class PeerNetwork:
    """The transport for Raft messages (`Links`) and calls (`PeerCalls`). Use it only on the event loop thread.

    node_id: the common name of this node's certificate.
    bind: the host:port to listen on.
    allow: returns whether a node that is not a peer may open an incoming session of a kind.
    lineage: returns this node's history of recoveries from quorum loss, which is sent to every peer that connects.
    judge: returns whether this node may talk to a peer with a given lineage.
    greeter: supplies and receives the greetings of Raft sessions.
    history: rejects the calls and responses of members that have another history ID.
    jitter: returns numbers in [0, 1) for the backoff; system randomness by default.

    The constructor reads the TLS files. It raises FailedPrecondition if they are unusable, and InvalidArgument for an
    invalid `bind`.
    """

    def __init__(
        self,
        *,
        node_id: str,
        bind: str,
        tls: PeerTls,
        allow: Callable[[str, Kind], bool] = _deny_all,
        lineage: Callable[[], bytes] = bytes,
        judge: Judge = accept_any_lineage,
        greeter: Greeter = EMPTY_GREETER,
        history: HistoryCheck = ANY_HISTORY,
        limits: PeerLimits | None = None,
        jitter: Callable[[], float] | None = None,
    ) -> None:
        try:
            split_address(bind)
        except ValueError as error:
            raise InvalidArgument(f"The cluster port's address is invalid: {error}.", field="cluster.bind") from None
        self._node_id = node_id
        self._tls = tls
        self._allow = allow
        self._greeter = greeter
        self._history = history
        self._limits = limits or PeerLimits()
        self._jitter = jitter or secrets.SystemRandom().random
        self._tls_files = FileCopies(tls.paths)
        self._contexts = load_contexts(tls, node_id, files=self._tls_files)
        self._log = structlog.get_logger(__name__).bind(node_id=node_id)
        self._quiet = RateLimitedLog(self._log, clock=time.monotonic, interval_s=self._limits.log_interval_s)
        self._counters = Counters()
        self._lifecycle = _Lifecycle.NEW
        self._peers: dict[str, str] = {}
        self._guests: frozenset[str] = frozenset()
        self._sessions: set[Session] = set()
        self._tasks = SupervisedTasks()
        self._raft_links: dict[str, tuple[RaftLink, asyncio.Task[None]]] = {}
        self._call_links: dict[str, CallLink] = {}
        self._on_connected: OnSession | None = None
        self._on_disconnected: OnSession | None = None
        self._inbox: RaftInbox | None = None
        self._calls = CallServer(node_id, limits=self._limits, counters=self._counters, log=self._log, history=history)
        self._remote_calls = CallServer(node_id, limits=self._limits, counters=self._counters, log=self._log)
        self._join_calls = CallServer(node_id, limits=self._limits, counters=self._counters, log=self._log)
        self._authorities = ""
        self._incoming = Incoming(
            admits=self._admits,
            handler=self._handler_of,
            lineage=lineage,
            reached_at=self._reached_at,
            counters=self._counters,
            log=self._quiet,
        )
        self._dialer = Dialer(
            contexts=self._current_contexts,
            judge=judge,
            greeter=greeter,
            limits=self._limits,
            counters=self._counters,
            sessions=self._sessions,
        )
        self._listener = Listener(
            bind,
            contexts=self._current_contexts,
            make_session=self._accepted_session,
            limits=self._limits,
            counters=self._counters,
            log=self._quiet,
        )

    # Links

    def bind(self, *, on_message: OnMessage, on_connected: OnSession, on_disconnected: OnSession) -> None:
        """Register the callbacks. Until then, incoming Raft sessions are rejected and the peers redial."""
        assert self._inbox is None, "bind is called once"
        self._on_connected, self._on_disconnected = on_connected, on_disconnected
        self._inbox = RaftInbox(on_message=on_message, on_malformed=self._drop_link, counters=self._counters)
        self._follow_peers()

    def set_peers(self, peers: Mapping[str, str], guests: Collection[str] = ()) -> None:
        """Set the peers, and abort the incoming sessions of nodes that are no longer peers or allowed."""
        self._peers = {node_id: address for node_id, address in peers.items() if node_id != self._node_id}
        self._guests = frozenset(guests)
        self._follow_peers()

    def send(self, node_id: str, payload: bytes) -> bool:
        """Queue a payload, as `Links.send` describes. Raise ValueError above RAFT_FRAME_BYTES_MAX."""
        if len(payload) > RAFT_FRAME_BYTES_MAX:
            raise FrameTooLarge(f"a message of {len(payload)} bytes is over the limit of {RAFT_FRAME_BYTES_MAX}")
        link = self._raft_links.get(node_id)
        return link is not None and link[0].send(payload)

    # PeerCalls

    def serve(self, name: str, handler: Handler) -> None:
        self._calls.serve(name, handler)

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        """Call a member, as `PeerCalls.call` describes.

        Also raises, before sending anything, Overloaded if too many calls to the peer are in flight and InvalidArgument
        if the payload does not fit in a frame.
        """
        link = self._call_links.get(node_id)
        if link is None:
            raise Unavailable(f"Node {node_id} is not among the peers of node {self._node_id}.")
        return await link.call(name, payload, timeout_s)

    # Nodes that are not members yet

    def serve_joining(self, name: str, handler: Handler) -> None:
        """Register a handler for calls from any node with a certificate from the cluster CA, member or not."""
        self._join_calls.serve(name, lambda caller, payload: handler(caller.rpartition("@")[0], payload))

    async def call_to_join(self, address: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        """Call a `serve_joining` handler on whichever node listens at `address`, as `call_once` describes."""
        dialer = self._dialer_of_any_lineage(self._current_contexts, self._limits)
        return await call_once(dialer, address, name, payload, self._limits, timeout_s)

    async def identify(self, address: str) -> str:
        """Return the ID of the node whose cluster port is at `address`, or "" for another port. Raises DialFailed."""
        return await self._dialer_of_any_lineage(self._current_contexts, self._limits).identify(address)

    # Other clusters

    def trust(self, authorities: str) -> None:
        """Trust these CA certificates (PEM; empty for none) of other clusters, for the calls of `serve_remote` only.

        A change aborts all remote sessions, and nodes that are still trusted reconnect. Raise FailedPrecondition,
        without any change, if a certificate is unusable.
        """
        if authorities != self._authorities:
            self._contexts = load_contexts(self._tls, self._node_id, authorities, self._tls_files)
            self._authorities = authorities
            self._incoming.drop_kind(Kind.REMOTE, "trust_changed")

    def serve_remote(self, name: str, handler: Handler) -> None:
        """Register a handler for calls from other clusters.

        The caller's name ends with the fingerprints of its certificate and its CA (`tls.of_other_cluster`).
        """
        self._remote_calls.serve(name, handler)

    def remote(self, authorities: str, nodes: Mapping[str, str]) -> RemoteCluster:
        """Return a client for another cluster's nodes (id -> address), which the caller closes.

        Raises FailedPrecondition.
        """
        loaded = self._contexts, remote_contexts(self._tls, authorities, self._tls_files)

        def contexts() -> Contexts:
            nonlocal loaded
            if loaded[0] is not self._contexts:  # the client outlives a renewal of this node's certificate
                loaded = self._contexts, remote_contexts(self._tls, authorities, self._tls_files)
            return loaded[1]

        limits = replace(self._limits, connect_timeout_s=REMOTE_CONNECT_S, handshake_timeout_s=REMOTE_CONNECT_S)
        dialer = self._dialer_of_any_lineage(contexts, limits)
        return RemoteCluster(
            {
                node_id: self._make_call_link(node_id, address, dialer=dialer, kind=Kind.REMOTE)
                for node_id, address in nodes.items()
            }
        )

    # Lifecycle

    @property
    def address(self) -> str:
        """The listening address as host:port, with the actual port if `bind` specified 0."""
        return self._listener.address

    async def start(self) -> None:
        """Listen, and dial the peers. Raises FailedPrecondition when the port cannot be opened."""
        assert self._lifecycle is _Lifecycle.NEW, "start is called once"
        await self._listener.start()
        self._lifecycle = _Lifecycle.RUNNING
        self._log.info("peer_port_open", address=self.address, certificate_not_after_s=self._contexts.not_after_s)
        self._follow_peers()

    async def stop(self) -> None:
        """Close the port, briefly let running calls finish, and close every session.

        On return, no task or socket remains. Does nothing if the network is not running.
        """
        if self._lifecycle is not _Lifecycle.RUNNING:
            return
        self._lifecycle = _Lifecycle.STOPPED
        await self._listener.stop()
        await asyncio.gather(self._calls.drain(), self._remote_calls.drain(), self._join_calls.drain())
        for _, task in self._raft_links.values():
            task.cancel()
        await asyncio.gather(*(link.close("stopping") for link in self._call_links.values()))
        await self._tasks.wait(self._limits.close_s)
        await self._tasks.cancel_all()
        await self._end_sessions()
        self._raft_links.clear()
        self._call_links.clear()
        self._log.info("peer_port_closed")

    def reload_certificates(self) -> None:
        """Reload the TLS files for new sessions, and begin to close the sessions whose CA is no longer trusted.

        Raise FailedPrecondition, and keep the current certificates, if the files are unusable, and TimeoutError if they
        hang.
        """
        files = copy_files(*self._tls.paths)
        self._contexts = load_contexts(self._tls, self._node_id, self._authorities, files)
        self._tls_files = files
        self._log.info("peer_certificates_reloaded", not_after_s=self._contexts.not_after_s)
        self._close_distrusted()

    def _close_distrusted(self) -> None:
        """Close one peer's sessions that a removed CA authenticated, and schedule the next peer."""
        trusted = self._contexts.trust_anchors
        distrusted = [
            session
            for session in self._sessions
            if not session.ended and session.kind is not Kind.REMOTE and session.trust_anchor not in trusted
        ]
        for session in distrusted:
            if session.peer == distrusted[0].peer:
                session.abort("trust_changed")
        if distrusted:
            asyncio.get_running_loop().call_later(DISTRUST_PAUSE_S, self._close_distrusted)

    @property
    def calls_max(self) -> int:
        """The limit on concurrent calls in one session."""
        return self._limits.calls_max

    def count_busiest_calls(self) -> int:
        """Return the number of concurrent calls in the busiest session."""
        sent = (link.in_flight for link in self._call_links.values())
        return max(self._calls.busiest, self._remote_calls.busiest, *sent)

    def on_call_limit(self, listener: Callable[[], None]) -> None:
        """Set the listener for calls that this node rejects because a session has too many."""
        self._counters.on_call_limit = listener

    def stats(self) -> PeerStats:
        """Return the current counters."""
        counters, calls = self._counters, self._call_links.values()
        dialled = [link.session for link, _ in self._raft_links.values()] + [link.session for link in calls]
        return PeerStats(
            sessions_outgoing=sum(session is not None and not session.ended for session in dialled),
            sessions_incoming=len(self._incoming.sessions),
            handshakes=self._listener.handshakes,
            bytes_sent=counters.bytes_sent,
            bytes_received=counters.bytes_received,
            messages_sent=counters.messages_sent,
            messages_received=counters.messages_received,
            calls_sent=counters.calls_sent,
            calls_served=counters.calls_served,
            calls_in_flight=sum(link.in_flight for link in calls),
            calls_being_served=self._calls.in_flight,
            rejections=dict(counters.rejections),
            dial_failures=dict(counters.dial_failures),
            closed=dict(counters.closed),
            certificate_not_after_s=self._contexts.not_after_s,
        )

    # Wiring

    def _current_contexts(self) -> Contexts:
        return self._contexts

    def _dialer_of_any_lineage(self, contexts: Callable[[], Contexts], limits: PeerLimits) -> Dialer:
        return Dialer(
            contexts=contexts,
            judge=accept_any_lineage,
            limits=limits,
            counters=self._counters,
            sessions=self._sessions,
        )

    def _admits(self, node_id: str, kind: Kind) -> bool:
        if kind in (Kind.REMOTE, Kind.JOIN):
            return True  # its verified certificate is sufficient
        if node_id == self._node_id:
            return False
        known = node_id in self._peers and (kind is Kind.RAFT or node_id not in self._guests)
        return known or self._allow(node_id, kind)

    def _reached_at(self, node_id: str) -> str:
        link = self._raft_links.get(node_id)
        return "" if link is None or link[0].session is None else link[0].session.address

    def _handler_of(self, kind: Kind) -> SessionOwner | None:
        if kind is Kind.REMOTE:
            return self._remote_calls
        if kind is Kind.JOIN:
            return self._join_calls
        return self._calls if kind is Kind.CALL else self._inbox

    def _accepted_session(self, sequence: int) -> Session:
        return Session(
            self._incoming,
            limits=self._limits,
            counters=self._counters,
            sessions=self._sessions,
            greeter=self._greeter,
            sequence=sequence,
        )

    def _drop_link(self, peer: str) -> None:
        if (link := self._raft_links.get(peer)) is not None:
            link[0].drop("malformed")

    def _connected(self, peer: str) -> None:
        assert self._on_connected is not None
        if (link := self._call_links.get(peer)) is not None:
            link.peer_is_back()
        self._on_connected(peer)

    def _follow_peers(self) -> None:
        """Update the links and sessions to match the last `set_peers`."""
        self._incoming.judge_again("no_longer_a_peer")
        if self._lifecycle is not _Lifecycle.RUNNING:
            return
        for gone in self._call_links.keys() - self._peers.keys():
            self._tasks.spawn(self._call_links.pop(gone).close("no_longer_a_peer"), name=f"peer close {gone}")
        for gone in self._raft_links.keys() - self._peers.keys():
            self._raft_links.pop(gone)[1].cancel()
        for peer, address in self._peers.items():
            if peer in self._call_links:
                self._call_links[peer].set_address(address)
            else:
                self._call_links[peer] = self._make_call_link(peer, address)
            if peer in self._raft_links:
                self._raft_links[peer][0].set_address(address)
            elif self._on_disconnected is not None:
                link = self._make_raft_link(peer, address, self._on_disconnected)
                self._raft_links[peer] = link, self._tasks.spawn(link.run(), name=f"peer link {peer}")

    def _make_call_link(
        self, peer: str, address: str, *, dialer: Dialer | None = None, kind: Kind = Kind.CALL
    ) -> CallLink:
        limits = self._limits
        backoff = Backoff(minimum_s=limits.backoff_min_s, maximum_s=limits.call_backoff_max_s, jitter=self._jitter)
        return CallLink(
            peer,
            address,
            dialer=dialer or self._dialer,
            backoff=backoff,
            limits=limits,
            counters=self._counters,
            log=self._quiet,
            kind=kind,
            history=self._history if kind is Kind.CALL else ANY_HISTORY,
        )

    def _make_raft_link(self, peer: str, address: str, on_disconnected: OnSession) -> RaftLink:
        limits = self._limits
        return RaftLink(
            peer,
            address,
            dialer=self._dialer,
            on_connected=self._connected,
            on_disconnected=on_disconnected,
            backoff=Backoff(minimum_s=limits.backoff_min_s, maximum_s=limits.backoff_max_s, jitter=self._jitter),
            log=self._quiet,
            counters=self._counters,
        )

    async def _end_sessions(self) -> None:
        """Close every session gracefully, and abort those that do not close in time."""
        await asyncio.sleep(0)  # aborted transports close their sockets in the next loop iteration
        for session in list(self._sessions):
            session.close("stopping")
        closings = [asyncio.ensure_future(session.closed.wait()) for session in self._sessions]
        if closings:
            await asyncio.wait(closings, timeout=self._limits.close_s)
        for session in list(self._sessions):
            session.abort("stopping")
        if closings:
            await asyncio.wait(closings)
