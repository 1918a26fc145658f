"""The parts of replication that need keys or the API: activation, filters, promotion, status and metrics."""
