"""The client's system calls that differ between Linux, macOS and Windows.

The rest of the client uses only what Python has on all three, which `make lint` checks. Nothing that only Unix has is
looked up at import time, so that every command can print its help everywhere.
"""

import sys

from holdfast.client.local_errors import LocalError


def unix_error(feature: str) -> LocalError:
    """Return the error for a feature that Windows lacks."""
    return LocalError(f"{feature} needs Unix and is not available on Windows. Use WSL or a Linux machine.")


def require_unix(feature: str) -> None:
    """Raise LocalError on Windows."""
    if sys.platform == "win32":
        raise unix_error(feature)
