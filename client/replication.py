"""Changes a cluster's replication role, for `holdfast operator replication` and for programs."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from holdfast.client.sync import Client
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded
from holdfast.proto.errors import FailedPrecondition, OutcomeUnknown

DR = "sys/replication/dr"

POLL_S = 0.5

FAILING_POLLS_MAX = 60
"""How many polls may show a failing copy since the last record was received."""

IDLE_POLLS_MAX = 1200
"""How many polls may pass without a record. The status does not show that the secondary fails to store records."""

_BECOMES = {
    "secondary/enable": "secondary",
    "secondary/promote": "primary",
    "secondary/promote-drill": "primary",
    "primary/demote": "secondary",
}
"""For each path that changes the replication role, the mode that the status reports once the change is applied."""


def change(client: Client, path: str, data: Mapping[str, Any], *, base: str = DR) -> dict[str, Any]:
    """Request a replication change and return the resulting status. Raises HoldfastError.

    If the response is lost, for example in a leader change, the request cannot be retried, because the change
    invalidates the token that authorized it. This function then reads the replication status, and raises OutcomeUnknown
    unless the status shows the expected mode or a promotion in progress.
    """
    try:
        return dict(client.logical.write(f"{base}/{path}", data).data or {})
    except OutcomeUnknown:
        status = dict(client.logical.read(f"{base}/status").data or {})
        in_progress = _BECOMES.get(path) == "primary" and status.get("promotion")
        if not in_progress and (path not in _BECOMES or status.get("mode") != _BECOMES[path]):
            raise
        return status


def finish_promotion(client: Client, status: Mapping[str, Any], *, base: str = DR) -> dict[str, Any]:
    """Wait for the end of the promotion that `status` shows in progress, if any, and return the resulting status.

    Raises FailedPrecondition if the promotion ends without making the cluster a primary.
    """
    if not status.get("promotion"):
        return dict(status)
    while True:
        time.sleep(POLL_S)
        both = client.logical.read("sys/replication/status").data or {}  # `base` may not be the secondary's kind
        if not any(kind.get("promotion") for kind in both.values()):
            break
    current = dict(both[base.rpartition("/")[2]])
    follows = any(kind["mode"] == "secondary" and kind["epoch"] == status["epoch"] for kind in both.values())
    if follows or current["mode"] != "primary":
        raise FailedPrecondition(
            "the promotion was cancelled, or abandoned after a change of the leader or the primary, and this cluster"
            " remains a secondary: check the status, and promote again if that is still right"
        )
    return current


def finish_copy(client: Client, progress: Callable[[int], None] = lambda _records: None) -> dict[str, Any]:
    """Wait until a secondary has its primary's data and follows it, and return the status.

    progress: called with the number of records received so far.

    Raises FailedPrecondition if the copy keeps failing or stalls, or if the cluster stops being a secondary.
    """
    failing_polls = 0
    idle_polls = 0
    status = _secondary_status(client)
    while not (status["activity"] == "following" and status.get("copied", status["whole"])):
        if failing_polls == FAILING_POLLS_MAX or idle_polls == IDLE_POLLS_MAX:
            cause = status["trouble"] or f"it is {status['activity']} and receives no records; see its leader's log"
            raise FailedPrecondition(
                f"this cluster is a secondary, but has no current copy: {cause}."
                " It keeps trying: correct the cause, and watch `holdfast operator replication status`"
            )
        progress(status["records_received"])
        time.sleep(POLL_S)
        previous = status
        status = _secondary_status(client)
        if status["records_received"] != previous["records_received"]:  # each retry compares the same ranges again
            failing_polls = 0
            idle_polls = 0
            continue
        idle_polls += 1
        is_comparing = status["activity"] == "copying" and status["ranges_compared"] != previous["ranges_compared"]
        if status["activity"].startswith("waiting") or (status["trouble"] and not is_comparing):
            failing_polls += 1
    return status


def _secondary_status(client: Client) -> dict[str, Any]:
    both = client.logical.read("sys/replication/status").data or {}
    status = next((dict(kind) for kind in both.values() if kind["mode"] == "secondary"), None)
    if status is None:
        raise FailedPrecondition("another command ended this cluster's role as a secondary: check the status")
    return status


def promote(secondary: Client, shares: Sequence[str]) -> None:
    """Promote a DR secondary to primary with its own key shares or recovery keys. Raises HoldfastError."""
    parameters = {"dr_operation_token": operation_token(secondary, shares), "async": True}
    status = change(secondary, "secondary/promote", parameters)
    finish_promotion(secondary, status)


def operation_token(secondary: Client, shares: Sequence[str]) -> str:
    """Generate an operation token, valid for 30 minutes, from any cluster's key shares. Raises HoldfastError."""
    path = f"{DR}/secondary/generate-operation-token"
    attempt = secondary.logical.write(f"{path}/attempt", {}).data or {}
    encoded = ""
    for share in shares:
        progress = secondary.logical.write(f"{path}/update", {"key": share, "nonce": attempt["nonce"]}).data or {}
        if encoded := progress.get("encoded_token", ""):
            break
    mixed = decode_unpadded(encoded, STANDARD, strict=False)
    return bytes(a ^ b for a, b in zip(mixed, attempt["otp"].encode(), strict=True)).decode()
