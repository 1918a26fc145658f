"""Errors that name the step at which connecting failed. They quote no name and no address."""


class StepFailed(OSError):
    """A connection was not established, so no request was sent."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.strerror = reason


class LookupFailed(StepFailed):
    """A name has no usable address. detail: the resolver's reason."""

    def __init__(self, detail: str) -> None:
        super().__init__(f"the host name cannot be resolved: {detail}")
        self.detail = detail


class LookupTimedOut(LookupFailed, TimeoutError):
    """The lookup is still running."""


class StepTimedOut(StepFailed, TimeoutError):
    """No address accepted the connection, or the server did not complete the TLS handshake."""


def failed_step(error: BaseException | None) -> str:
    """Return the network's reason for an error that a library may have wrapped, or ""."""
    while error is not None:
        if isinstance(error, StepFailed | ConnectionRefusedError) and error.strerror:
            return error.strerror
        error = error.__context__
    return ""


class NoAllowedAddress(StepFailed):
    """The caller allows none of a host's addresses, so nothing was contacted."""
