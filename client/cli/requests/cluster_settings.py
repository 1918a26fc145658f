"""Asks a cluster whether it is in Vault mode. This needs no token."""

import contextlib
from collections.abc import Iterator

from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.transport.dialer import VAULT_MODE_HEADER, Dialer
from holdfast.client.transport.http_tls import tls_context
from holdfast.common.http import HttpError, Response

_CONNECT_S = 2.0
_RESPONSE_S = 10.0


def ask_vault_mode(config: ClientConfig, *, verify: bool) -> bool | None:
    """Return whether the cluster is in Vault mode, or None if no unsealed node responds."""
    for response in _health_responses(config, verify=verify):
        if VAULT_MODE_HEADER in response.headers or response.status == 200:
            return VAULT_MODE_HEADER in response.headers
    return None


def _health_responses(config: ClientConfig, *, verify: bool) -> Iterator[Response]:
    for target in config.targets:
        with contextlib.suppress(HttpError, LocalError):
            tls = tls_context(config, verify=verify) if config.uses_tls(target) else None
            yield Dialer(config, tls).read_health(target, connect_s=_CONNECT_S, total_s=_RESPONSE_S)
