"""`operator generate-root -dr-token`: the token by which the holders of a secondary's shares decide about it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.key_results import RootStatus

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_PATH = "sys/replication/dr/secondary/generate-operation-token"


class OperationToken:
    """Has the methods of `client.keys` that make a root token, for this other token."""

    def __init__(self, client: Client) -> None:
        self._logical = client.logical

    def root_status(self) -> RootStatus:
        """What is under way."""
        return _status(self._logical.read(f"{_PATH}/attempt").data)

    def root_init(self, *, otp: str = "", pgp_key: str = "") -> RootStatus:
        """Begin."""
        given = {name: value for name, value in (("otp", otp), ("pgp_key", pgp_key)) if value}
        return _status(self._logical.write(f"{_PATH}/attempt", given).data)

    def root_update(self, share: str, nonce: str) -> RootStatus:
        """Give a share."""
        return _status(self._logical.write(f"{_PATH}/update", {"key": share, "nonce": nonce}).data)

    def root_cancel(self) -> RootStatus:
        """Give it up."""
        return _status(self._logical.delete(f"{_PATH}/attempt").data)


def _status(answer: Mapping[str, Any] | None) -> RootStatus:
    found = answer or {}
    return RootStatus(
        required=found.get("required", 0),
        nonce=found.get("nonce", ""),
        progress=found.get("progress", 0),
        pgp_fingerprint=found.get("pgp_fingerprint", ""),
        otp_length=found.get("otp_length", 0),
        complete=found.get("complete", False),
        otp=found.get("otp", ""),
        encoded_token=found.get("encoded_token", ""),
    )
