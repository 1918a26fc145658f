"""Sends KV's events and the changes of `sys/attention` to HTTPS endpoints. See DESIGN.md."""
