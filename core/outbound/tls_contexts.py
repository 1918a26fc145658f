"""TLS contexts for the protocols that connect for each operation. Loading the system's CAs takes about 30 ms."""

import functools
import ssl
from typing import NamedTuple

from holdfast.common.tls import client_context


class TlsSettings(NamedTuple):
    """Everything that distinguishes the contexts without a client certificate."""

    ca_pem: str = ""
    """Empty for the system's CAs."""
    verifies: bool = True
    minimum_version: ssl.TLSVersion | None = None
    maximum_version: ssl.TLSVersion | None = None


def create_context(settings: TlsSettings) -> ssl.SSLContext:
    """Return a new context, to which a client certificate may be added. Raises as `client_context` does."""
    context = client_context(cadata=settings.ca_pem or None)
    if not settings.verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if settings.minimum_version is not None:
        context.minimum_version = settings.minimum_version
    if settings.maximum_version is not None:
        context.maximum_version = settings.maximum_version
    return context


@functools.lru_cache(maxsize=64)
def shared_context(settings: TlsSettings) -> ssl.SSLContext:
    """Return a context that other mounts also use, so it must not be changed."""
    return create_context(settings)
