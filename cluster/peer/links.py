"""The interface of Raft's links between members: best-effort messages, ordered within a session.

A peer's identity is the common name of its certificate, never the content of a message. `PeerNetwork` implements this
interface over mutual TLS, and the simulator implements it in virtual time.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Protocol

OnMessage = Callable[[str, bytes], None]
"""(node id of the sender, payload). Called in the order the sender sent, within one session."""

OnSession = Callable[[str], None]
"""Called with the node id of a peer whose session opened or closed."""


class Links(Protocol):
    """Links to all peers, with one session in each direction.

    A node sends on the session that it dialled; `on_connected`, `on_disconnected` and `send` refer to that session. A
    sender's newest session silences its older ones, so nothing sent on an old session is delivered after the sender's
    `on_connected` for a newer one. The opposite direction is unaffected, so a response to an old message may still
    arrive. All methods and callbacks run on the event loop thread, and callbacks must not block.

    `on_message` raises ValueError for a malformed message; both sessions with that peer are then dropped, and
    `on_disconnected` follows. Callbacks must not raise anything else.
    """

    def bind(self, *, on_message: OnMessage, on_connected: OnSession, on_disconnected: OnSession) -> None:
        """Register the callbacks. Call once.

        Incoming sessions are accepted only from nodes in `set_peers` and those that the network's rule for unknown
        nodes admits. Consensus decides which of their messages to process.
        """
        ...

    def set_peers(self, peers: Mapping[str, str], guests: Collection[str] = ()) -> None:
        """Maintain sessions with exactly these peers (node id -> host:port), redialling with backoff indefinitely.

        `guests` are the peers that the local log does not list as members. They may send Raft messages but no calls.
        """
        ...

    def send(self, node_id: str, payload: bytes) -> bool:
        """Queue a payload (at most 16 MiB) for a peer, without blocking.

        Return False if it was dropped, because there is no session or its buffer is full. True does not guarantee
        delivery.
        """
        ...
