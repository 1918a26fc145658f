"""Watches: streams that notify clients of changes to the secrets that they may read. See `watches.py`."""

from holdfast.core.watch.messages import Changed, Established, Heartbeat, Message, Resynchronize
from holdfast.core.watch.subject import Access, Subject, Visibility
from holdfast.core.watch.watch import Watch
from holdfast.core.watch.watches import WATCHED_MAX, Watches

__all__ = [
    "WATCHED_MAX",
    "Access",
    "Changed",
    "Established",
    "Heartbeat",
    "Message",
    "Resynchronize",
    "Subject",
    "Visibility",
    "Watch",
    "Watches",
]
