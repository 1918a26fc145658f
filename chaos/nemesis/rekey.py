"""Operator key changes during faults: rekey and key rotation."""

from collections.abc import Callable, Sequence
from typing import Any

from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.world import World
from holdfast.client import Client, errors
from holdfast.client.key_results import NewShares

REKEY_S = 90.0
"""How long a rekey is retried, in seconds."""


@fault("rekey")
def rekey(world: World) -> Injection:
    """Replace the unseal key shares, with verification, restarting the rekey after any failure.

    Returns when the rekey is complete. The harness then unseals nodes with the new shares.
    """
    attempts = 0
    last = ""

    def attempt() -> bool:
        nonlocal attempts, last
        attempts += 1
        try:
            with world.cluster.client(timeout_s=10.0) as client:
                world.cluster.shares = run_rekey(client, world.cluster.shares)
        except errors.HoldfastError as error:
            last = error.reason
            return False
        return True

    if not world.until(attempt, REKEY_S, every_s=0.5) and not world.stopping.is_set():
        raise FaultError(f"the rekey did not complete within {REKEY_S:.0f} s; the last error was {last}")
    return Injection(details={"attempts": attempts, "last_failure": last})


@fault("rotate")
def rotate(world: World) -> Injection:
    """Rotate the encryption key to a new term. Needs no healing."""
    try:
        with world.cluster.client(timeout_s=30.0) as client:
            return Injection(details={"term": client.keys.rotate().term})
    except errors.HoldfastError as error:
        raise FaultError(f"key rotation failed: {error.reason}") from error


def run_rekey(client: Client, shares: Sequence[str]) -> Sequence[str]:
    """Rekey using the current `shares` and return the new shares. Raises HoldfastError.

    If a response is lost, the share set id shows which set is active.
    """
    status = client.keys.rekey_status()
    if status.nonce or status.verification_nonce:
        client.keys.rekey_cancel()
    nonce = client.keys.rekey_init(shares=len(shares), threshold=status.required, verify=True).nonce
    new_shares: Any = None
    for share in shares[: status.required]:
        new_shares = client.keys.rekey_update(share, nonce)
    assert isinstance(new_shares, NewShares)
    try:
        for share in new_shares.shares[: new_shares.threshold]:
            _, complete = client.keys.rekey_verify(share, new_shares.verification_nonce)
            if complete:
                break
    except errors.HoldfastError:
        if _result_or_empty(lambda: client.keys.rekey_status().set_id) != new_shares.set_id:
            raise
    return new_shares.shares


def _result_or_empty(ask: Callable[[], str]) -> str:
    try:
        return ask()
    except errors.HoldfastError:
        return ""
