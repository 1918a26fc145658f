"""Client-side additions to `holdfast.proto.errors`. They can be imported without gRPC."""

from typing import ClassVar

from holdfast.proto import errors


class LocalError(errors.InvalidArgument):
    """A setting, file or argument on the client is invalid. Nothing was sent; correct it and retry."""


class TlsFailed(errors.Unavailable):
    """A node was reached, but the TLS handshake failed. Check the CA file, the address and the certificates.

    Another node may work, but retrying this one is pointless until a certificate or a setting changes.
    """

    retryable: ClassVar[bool] = False
    default_retry_after_ms: ClassVar[int | None] = None
