"""The limits of the client-facing APIs. At a limit the caller gets a clear error, never a stall."""

RECEIVED_BYTES_MAX = 2 * 1024 * 1024
"""The largest incoming message: a secret of 1 MiB plus its envelope. It is received before its token is verified."""

UNAUTHENTICATED_BYTES_MAX = 256 * 1024
"""The largest body that is parsed, or forwarded to the leader, before its token is verified.

The largest login request, which carries a Kerberos ticket, is about a third of this size.
"""

UNAUTHENTICATED_ESCAPES_MAX = 4096
"""How many "%" escapes a request body may have before its token is verified, since it may be a form."""

LIST_MESSAGE_BYTES_MAX = 256 * 1024
"""The largest gRPC message that has a list or a map, whose items take 2 bytes each to send and up to 100 to decode."""

INCOMING_BYTES_MAX = 256 * 1024 * 1024
"""The total size of partly received messages, and so the memory that unauthenticated clients can occupy."""

UNTAKEN_BYTES_MAX = 512 * 1024 * 1024
"""The total size of unsent responses."""

CLIENT_BYTES_MAX = 1024 * 1024 * 1024
"""The total memory of requests, responses and watches: half of the Helm chart's memory limit."""

METADATA_BYTES_MAX = 16 * 1024
"""The largest metadata of one call."""

HEAD_BYTES_MAX = 2 * METADATA_BYTES_MAX
"""The largest request head: headers, path and query."""

REQUESTS_IN_FLIGHT_MAX = 4096
"""The maximum number of open requests for each process that serves clients. It exceeds the core's request slots and
their queue, which reject the heaviest tenant first, and so leaves room for node operations.
"""

STREAMS_MAX = 128
"""The maximum number of concurrent streaming calls (reflection, snapshots). Further calls get Overloaded."""

WATCHES_MAX = 4096
"""The maximum number of concurrent watches of secrets, which are cheap while idle. Further watches get Overloaded."""

CONNECTIONS_MAX = 24 * 1024
"""The maximum number of client connections of a process, of 30 kB each. A further one replaces the longest idle."""

RESERVED_FILES = 8 * 1024
"""Client connections leave this many file descriptors, or half of all if that is less, because the node stops if
storage cannot open a file.
"""

HEALTH_WATCHES_MAX = CONNECTIONS_MAX
"""The maximum number of concurrent health watches. A gRPC client that checks health opens one per connection, and does
not use a node that rejects it.
"""

OPEN_MAX = REQUESTS_IN_FLIGHT_MAX + STREAMS_MAX + WATCHES_MAX + HEALTH_WATCHES_MAX + 256
"""The HTTP server's limit on concurrent calls, including those whose message has not arrived. It exceeds the sum of the
limits above, so that rejections carry Holdfast's errors and health probes reach an overloaded node.
"""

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
"""How long shutdown waits for calls in progress."""

FATAL_DRAIN_TIMEOUT_S = 0.5
"""How long shutdown waits after a fatal error: enough to send the error responses."""

STALL_S = 60.0
"""How long a client may stall a stream by neither reading nor sending."""
