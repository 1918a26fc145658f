"""The limits of what speaks to clients (law 6), in one place.

At a limit the caller gets a clear error, never a stall.
"""

from __future__ import annotations

RECEIVED_BYTES_MAX = 2 * 1024 * 1024
"""The largest message taken in: a secret of 1 MiB and what is around it. It is read before its token is known."""

UNAUTHENTICATED_BYTES_MAX = 256 * 1024
"""The largest body that is parsed, or forwarded to the leader, before its token is verified. The largest login, a
Kerberos ticket, has a third of it."""

UNAUTHENTICATED_ESCAPES_MAX = 4096
"""How many "%" such a body may have, since it may be a form. `json_codec.MANY_VALUES` limits its JSON values."""

LIST_MESSAGE_BYTES_MAX = 256 * 1024
"""The largest gRPC message that has a list or a map, whose items take 2 bytes each to send and up to 100 to decode."""

INCOMING_BYTES_MAX = 256 * 1024 * 1024
"""What all messages may take together that have not come whole yet: so much unauthenticated clients can make a node
hold."""

UNTAKEN_BYTES_MAX = 512 * 1024 * 1024
"""What all answers may take together that clients have yet to take off the wire. A further one of many secrets or names
is refused with Overloaded then."""

ANSWER_BYTES_KEPT = 4 * 1024 * 1024
"""An answer of so much always gets through. One to a write is never larger: it must not be refused, for it was done."""

METADATA_BYTES_MAX = 16 * 1024
"""The largest metadata of one call."""

HEAD_BYTES_MAX = 2 * METADATA_BYTES_MAX
"""The most that is held of a call's beginning, a path and a query among it, before it is refused."""

REQUESTS_IN_FLIGHT_MAX = 1024
"""Requests served at the same time; one more is refused with Overloaded."""

STREAMS_MAX = 128
"""Streaming calls (reflection, snapshots) at the same time; one more is refused with Overloaded."""

WATCHES_MAX = 4096
"""Watches of secrets at the same time; one more is refused with Overloaded. They wait, and cost next to nothing."""

CONNECTIONS_MAX = 12 * 1024
"""Connections to the client port, of 30 kB each; a further one waits until another ends. At most half of the files that
the process may open, since a store that cannot open its next file ends the node."""

HEALTH_WATCHES_MAX = CONNECTIONS_MAX
"""Watches of the node's health at the same time; one more is refused with Overloaded. A gRPC client that checks health
keeps one for each of its connections, and does not use a node that refuses it."""

OPEN_MAX = REQUESTS_IN_FLIGHT_MAX + STREAMS_MAX + WATCHES_MAX + HEALTH_WATCHES_MAX + 256
"""Calls that the network lets in, those that have not sent their message yet among them. Higher than the caps on
requests, streams and watches, so that refusals carry our error, and health probes still get in to a full node."""

STREAMS_PER_CONNECTION_MAX = 1024

TIMEOUT_S_DEFAULT = 30.0
TIMEOUT_S_MAX = 90.0
TIMEOUT_S_MIN = 0.001

TOKEN_BYTES_MAX = 4096
MOUNT_BYTES_MAX = 128
PAGE_TOKEN_BYTES_MAX = 4096
SHARE_CHARS_MAX = 1024
BATCH_GET_MAX = 100
PAGE_SIZE_MAX = 1000
VERSIONS_PER_CALL_MAX = 1000

DRAIN_TIMEOUT_S = 5.0
"""How long calls in flight may take to end when the node stops."""

FATAL_DRAIN_TIMEOUT_S = 0.5
"""The same after a fatal error: time for the answers that report it to leave."""

STALL_S = 60.0
"""How long the other side of a stream may let it wait: nothing taken off the wire, or nothing sent."""
