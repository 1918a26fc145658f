"""Frees the stack frames of a handled exception."""


def drop_traceback(error: BaseException) -> None:
    """Remove the traceback of an expected exception, and its links to earlier exceptions.

    A frame that holds the failed future or task forms a reference cycle with the traceback. The request and its secrets
    would then stay in memory until a garbage collection, which a node rarely runs for older objects.
    """
    error.__traceback__ = error.__context__ = error.__cause__ = None
