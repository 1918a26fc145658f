"""Admission of authenticated incoming sessions. Only a peer's newest session of each kind is active."""

from collections.abc import Callable, Mapping

from holdfast.cluster.peer.session import Opening, Session, SessionOwner
from holdfast.cluster.peer.stats import Counters, RateLimitedLog
from holdfast.cluster.peer.tls import Kind


class Incoming:
    """Owns all accepted sessions, and dispatches their frames to the handler for their kind."""

    def __init__(
        self,
        *,
        admits: Callable[[str, Kind], bool],
        handler: Callable[[Kind], SessionOwner | None],
        lineage: Callable[[], bytes],
        reached_at: Callable[[str], str],
        counters: Counters,
        log: RateLimitedLog,
    ) -> None:
        """Create the registry of incoming sessions.

        admits: returns whether a node may open a session of a kind (Raft messages or calls).
        handler: returns the handler for a kind, or None while there is none.
        lineage: returns this node's history of recoveries from quorum loss, which is sent to every peer that connects.
        reached_at: returns the address of this node's outgoing session to a peer, or an empty string.
        """
        self._admits = admits
        self._handler = handler
        self._lineage = lineage
        self._reached_at = reached_at
        self._counters = counters
        self._log = log
        self._sessions: dict[tuple[str, Kind], Session] = {}
        self._handlers: dict[Session, SessionOwner] = {}

    @property
    def sessions(self) -> Mapping[tuple[str, Kind], Session]:
        """The open incoming sessions from peers."""
        return self._sessions

    def every(self) -> list[Session]:
        """Return all admitted sessions, including those that are closing."""
        return list(self._handlers)

    def drop(self, peer: str, kind: Kind, cause: str) -> None:
        """Abort a peer's session of a kind, if any."""
        if (session := self._sessions.get((peer, kind))) is not None:
            self._mute(session, cause)

    def drop_kind(self, kind: Kind, cause: str) -> None:
        """Abort all sessions of a kind."""
        for peer, other in list(self._sessions):
            if other is kind:
                self.drop(peer, kind, cause)

    def judge_again(self, cause: str) -> None:
        """Abort the sessions of peers that are no longer admitted, after a membership change."""
        for (peer, kind), session in list(self._sessions.items()):
            if not self._admits(peer, kind):
                self._mute(session, cause)

    def _mute(self, session: Session, cause: str) -> None:
        assert session.kind is not None
        del self._sessions[session.peer, session.kind]
        session.abort(cause)

    # SessionOwner

    def session_made(self, session: Session) -> None:
        """Accept or reject a session. Accepting it aborts the peer's older session of the same kind."""
        assert session.kind is not None
        handler = self._handler(session.kind)
        if not self._admits(session.peer, session.kind):
            self._reject(session, Opening.NOT_A_MEMBER)
            return
        if handler is None:
            self._reject(session, Opening.NOT_READY)
            return
        older = self._sessions.get((session.peer, session.kind))
        if older is not None:
            if older.sequence > session.sequence:  # the connections finished TLS in the other order
                self._count(session.peer, "superseded")
                session.abort("superseded")
                return
            if session.address != older.address == self._reached_at(session.peer):
                self._reject_copy(session)
                return
            self._mute(older, "superseded")
        self._sessions[session.peer, session.kind] = session
        self._handlers[session] = handler
        handler.session_made(session)
        session.send(Opening.WELCOME.value + self._lineage())

    def _reject_copy(self, session: Session) -> None:
        """Reject a second peer that presents the same node id, such as a clone of a running machine.

        The peer at the address that this node dials keeps its session. Normally a new session replaces the older one,
        but the two machines would then keep disconnecting each other, and neither could communicate.
        """
        self._counters.rejections["runs_twice"] += 1
        self._log.warning(
            "peer_runs_twice",
            cause=session.address,
            about=session.peer,
            message=f"{session.peer} connects from both {session.address} and its known address: if a clone of its"
            " machine is running at the first, stop the clone",
        )
        session.reject(Opening.NOT_READY, self._lineage(), "runs_twice")

    def _reject(self, session: Session, opening: Opening) -> None:
        cause = opening.name.lower()
        self._count(session.peer, cause)
        session.reject(opening, self._lineage(), cause)

    def _count(self, peer: str, cause: str) -> None:
        self._counters.rejections[cause] += 1
        self._log.warning("peer_refused", cause=cause, about=peer)

    def session_frame(self, session: Session, payload: bytes) -> None:
        """Pass a frame to the handler for the session's kind."""
        self._handlers[session].session_frame(session, payload)

    def session_closed(self, session: Session) -> None:
        """Remove the session, and notify its handler if it was admitted."""
        assert session.kind is not None
        if self._sessions.get((session.peer, session.kind)) is session:
            del self._sessions[session.peer, session.kind]
        handler = self._handlers.pop(session, None)
        if handler is not None:
            handler.session_closed(session)
        if session.cause in ("malformed", "frame_too_large", "buffer_full"):
            self._log.warning("peer_session_dropped", cause=session.cause, about=session.peer)


class RaftInbox:
    """Handler of accepted Raft sessions."""

    def __init__(
        self, *, on_message: Callable[[str, bytes], None], on_malformed: Callable[[str], None], counters: Counters
    ) -> None:
        """Create the handler. `on_malformed` is called with a peer whose message made `on_message` raise ValueError."""
        self._on_message = on_message
        self._on_malformed = on_malformed
        self._counters = counters

    def session_made(self, session: Session) -> None:
        """Do nothing: a new Raft session needs no setup."""

    def session_frame(self, session: Session, payload: bytes) -> None:
        """Pass a message to consensus."""
        self._counters.messages_received += 1
        self._on_message(session.peer, payload)

    def session_closed(self, session: Session) -> None:
        """After a malformed message, also drop the outgoing session, so that both sides start over."""
        if session.cause == "malformed":
            self._on_malformed(session.peer)
