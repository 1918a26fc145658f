"""The reference of error codes, from the error hierarchy."""

from holdfast.proto.errors import BY_REASON
from reference.markdown import page, prose, table

INTRODUCTION = """\
Every error has a stable *reason*. gRPC clients find it in `google.rpc.ErrorInfo` with the domain `holdfast`, and the
Python client raises the exception of the same row, from `holdfast.proto.errors`. Match on the reason or the class,
never on the message. A retryable request may succeed later without being changed.

The HTTP status is the default for the reason. The Vault, AWS and Azure gateways use their vendor's status where it
differs: for example, Vault's API returns 403 for an invalid token and 400 for a check-and-set mismatch."""


def pages() -> dict[str, str]:
    """Return the page of all error codes, by file name."""
    rows = (
        [
            f"`{reason}`",
            f"`{cls.__name__}`",
            f"`{cls.grpc_code}`",
            str(cls.http_status),
            "yes" if cls.retryable else "no",
            prose((cls.__doc__ or "").partition("\n\n")[0]),
        ]
        for reason, cls in BY_REASON.items()
    )
    headings = ["reason", "Python exception", "gRPC status", "HTTP status", "retryable", "description"]
    return {"errors.md": page("Error codes", INTRODUCTION, table(headings, rows))}
