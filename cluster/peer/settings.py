"""The limits of the peer network. Every queue, wait and count between nodes is bounded."""

from dataclasses import dataclass

MIB = 1024 * 1024


@dataclass(frozen=True, kw_only=True)
class PeerLimits:
    """Names end in `_s` for seconds and `_bytes` for sizes. The defaults suit nodes within one region.

    connect_timeout_s: for TCP to each address, and again for TLS and the peer's opening frame; not for the name lookup.
    handshake_timeout_s: for an incoming connection to become an authenticated session.
    backoff_min_s, backoff_max_s: the range of the exponential backoff between dials, with jitter over its upper half.
    call_backoff_max_s: the maximum backoff for call sessions, whose callers wait for it.
    user_timeout_ms: how long sent bytes may stay unacknowledged before the kernel drops the connection (RFC 5482).
    keepalive_idle_s, keepalive_interval_s, keepalive_probes: TCP keepalive, which detects a dead idle peer.
    handshakes_max: concurrent unauthenticated connections; a further one evicts the oldest.
    write_buffer_bytes: the send queue of a session; the session is dropped if it overflows.
    calls_max, call_bytes_max: concurrent calls on one session, and their total request size at the server.
    call_timeout_max_s: the longest timeout that a caller may request.
    drain_s: how long `stop` lets running calls finish.
    close_s: how long a graceful close may take before the session is aborted.
    log_interval_s: the minimum interval between log lines with the same event and cause.
    """

    connect_timeout_s: float = 1.0
    handshake_timeout_s: float = 2.0
    backoff_min_s: float = 0.05
    backoff_max_s: float = 1.0
    call_backoff_max_s: float = 0.25
    user_timeout_ms: int = 2000
    keepalive_idle_s: int = 2
    keepalive_interval_s: int = 1
    keepalive_probes: int = 2
    handshakes_max: int = 128
    write_buffer_bytes: int = 32 * MIB
    calls_max: int = 1024
    call_bytes_max: int = 64 * MIB
    call_timeout_max_s: float = 600.0
    drain_s: float = 1.0
    close_s: float = 1.0
    log_interval_s: float = 10.0
