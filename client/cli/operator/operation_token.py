"""`operator generate-root -dr-token`: generates a DR operation token from a secondary's unseal keys."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.key_results import RootStatus

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient

_PATH = "sys/replication/dr/secondary/generate-operation-token"


class OperationToken:
    """Generates a DR operation token through the same methods that `client.keys` has for a root token."""

    def __init__(self, client: ApiClient) -> None:
        self._logical = client.logical

    def root_status(self) -> RootStatus:
        """Return the status of the DR operation token generation in progress."""
        return _status(self._logical.read(f"{_PATH}/attempt").data)

    def root_init(self, *, otp: str = "", pgp_key: str = "") -> RootStatus:
        """Start generating a DR operation token."""
        parameters = {name: value for name, value in (("otp", otp), ("pgp_key", pgp_key)) if value}
        return _status(self._logical.write(f"{_PATH}/attempt", parameters).data)

    def root_update(self, share: str, nonce: str) -> RootStatus:
        """Submit one key share."""
        return _status(self._logical.write(f"{_PATH}/update", {"key": share, "nonce": nonce}).data)

    def root_cancel(self, nonce: str) -> RootStatus:
        """Cancel the DR operation token generation in progress."""
        return _status(self._logical.delete(f"{_PATH}/attempt", {"nonce": nonce}).data)


def _status(response: Mapping[str, Any] | None) -> RootStatus:
    fields = response or {}
    return RootStatus(
        required=fields.get("required", 0),
        nonce=fields.get("nonce", ""),
        progress=fields.get("progress", 0),
        pgp_fingerprint=fields.get("pgp_fingerprint", ""),
        otp_length=fields.get("otp_length", 0),
        complete=fields.get("complete", False),
        otp=fields.get("otp", ""),
        encoded_token=fields.get("encoded_token", ""),
    )
