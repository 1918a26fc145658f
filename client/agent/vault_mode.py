"""Asks a cluster whether it is in Vault mode. This needs no token, so it can decide where the agent logs in."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

from holdfast.client.config import ClientConfig
from holdfast.client.http_tls import tls_context
from holdfast.client.local_errors import LocalError
from holdfast.common import proxy
from holdfast.common.http import Connection, HttpError, Limits, Response

_HEADER = "X-Holdfast-Vault-Mode"
_VERSION_MARK = b"+holdfast."
_LIMITS = Limits(total_s=10, bytes_max=4096, truncate=True)
_CONNECT_S = 2.0


def ask_vault_mode(config: ClientConfig, environment: Mapping[str, str], *, verify: bool) -> bool | None:
    """Return whether the cluster is in Vault mode, or None if no unsealed node responds."""
    for response in _health_responses(config, environment, verify=verify):
        if _HEADER in response.headers or response.status == 200:
            return _HEADER in response.headers
    return None


def is_without_vault_mode(config: ClientConfig, environment: Mapping[str, str], *, verify: bool) -> bool:
    """Return whether Holdfast nodes respond, sealed or not, and none of them is in Vault mode."""
    responses = [one for one in _health_responses(config, environment, verify=verify) if _VERSION_MARK in one.body]
    return bool(responses) and not any(_HEADER in response.headers for response in responses)


def _health_responses(config: ClientConfig, environment: Mapping[str, str], *, verify: bool) -> Iterator[Response]:
    for target in config.targets:
        with contextlib.suppress(HttpError, LocalError, ValueError):
            tls = tls_context(config, verify=verify) if config.uses_tls(target) else None
            through = proxy.from_environment(environment)
            with Connection(config.url(target), tls=tls, server_name=config.tls_server_name, proxy=through) as node:
                node.connect(_CONNECT_S)
                response = node.request("GET", "/v1/sys/health?standbyok=true", limits=_LIMITS, headers={_HEADER: "?"})
            yield response
