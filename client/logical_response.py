"""An engine's response. It is apart from `results.py`, whose other classes `holdfast-vault` need not create."""

from dataclasses import dataclass, field
from typing import Any

from holdfast.common.revocations import found_nothing


@dataclass(frozen=True)
class LogicalResponse:
    """An engine's response. `data`, `auth`, `lease_id` and `wrap_info` are omitted from repr.

    data: None if the response has no data.
    auth: an issued or renewed token.
    lease_id: the lease, which expires after `lease_duration_s` seconds unless renewed; empty if there is none.
    wrap_info: the wrapping token, if the response is wrapped.
    """

    data: dict[str, Any] | None = field(repr=False)
    warnings: tuple[str, ...] = ()
    request_id: str = ""
    auth: dict[str, Any] | None = field(default=None, repr=False)
    lease_id: str = field(default="", repr=False)
    lease_duration_s: int = 0
    renewable: bool = False
    wrap_info: dict[str, Any] | None = field(default=None, repr=False)

    @property
    def nothing_revoked(self) -> bool:
        """Whether a revocation succeeded without finding its token, lease or secret ID. `warnings` has the reason."""
        return found_nothing(self.warnings)
