"""Limits for shutdown and the metrics port. Request limits are in gateways/common/limits.py."""

HTTP_HEAD_BYTES_MAX = 8 * 1024
HTTP_CONNECTIONS_MAX = 64
HTTP_TIMEOUT_S = 10.0

TRANSFER_TIMEOUT_S = 3.0
"""How long a stopping leader tries to transfer leadership."""
