"""The peer transport: one mutual TLS 1.3 port. ALPN separates Raft from calls, and certificates identify peers."""
