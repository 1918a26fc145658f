"""The greetings that both ends of a Raft session exchange before it is admitted. Only consensus interprets them."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True)
class Greeter:
    """Applied to each Raft session with an authenticated node, also if either end then rejects it."""

    own: Callable[[], bytes]
    """Returns the greeting to send."""
    receive: Callable[[str, bytes], None]
    """Called with a peer's node id and its greeting. Raises ValueError if that is malformed."""


EMPTY_GREETER = Greeter(own=bytes, receive=lambda _peer, _greeting: None)
"""Sends empty greetings, and ignores those of the peers."""
