"""The calls of KeysService: rekey, root tokens, rotation."""

from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from holdfast.client.calls.call import Call, Service, check_unsigned, result, text
from holdfast.client.key_results import (
    KeyStatus,
    NewShares,
    Reencryption,
    RekeyStatus,
    RootStatus,
    RotationPolicy,
)
from holdfast.client.retry import Effect
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.common.durations import whole_seconds
from holdfast.proto.v1 import keys_pb2 as pb

_SERVICE = Service("KeysService", pb)

_IN_FORCE = {
    pb.NewShares.IN_FORCE_YES: "yes",
    pb.NewShares.IN_FORCE_PENDING: "pending",
}


def rekey_init(
    shares: int,
    threshold: int,
    *,
    verify: bool,
    pgp_keys: Sequence[str],
    age_recipients: Sequence[str],
    rotate_root_key: bool = False,
    backup: bool = False,
) -> Call[RekeyStatus]:
    """Build the call that starts a rekey."""
    request = pb.RekeyInitRequest(
        secret_shares=check_unsigned(shares, name="shares", bits=32) or 0,
        secret_threshold=check_unsigned(threshold, name="threshold", bits=32) or 0,
        skip_verification=not verify,
        pgp_keys=[text(key, name="pgp_keys") for key in pgp_keys],
        age_recipients=[text(key, name="age_recipients") for key in age_recipients],
        rotate_root_key=rotate_root_key,
        backup=backup,
    )
    return _SERVICE.call("RekeyInit", _started, Effect.ONCE, request)


def rekey_status() -> Call[RekeyStatus]:
    """Build the call that reads the status of the rekey or root token generation in progress."""
    return _SERVICE.call("RekeyStatus", _rekey, Effect.READ)


def rekey_update(share: str, nonce: str) -> Call[RekeyStatus | NewShares]:
    """Build the call that submits a current share. It is not retried if it may have been applied, because the new
    shares are returned only once.
    """
    request = pb.RekeyUpdateRequest(nonce=text(nonce, name="nonce"), share=_share(share))
    return _SERVICE.call("RekeyUpdate", _step, Effect.ONCE, request)


def rekey_verify(share: str, nonce: str) -> Call[tuple[RekeyStatus, bool]]:
    """Build the call that submits a new share. Its result includes whether the new shares are active."""
    request = pb.RekeyVerifyRequest(nonce=text(nonce, name="nonce"), share=_share(share))
    return _SERVICE.call("RekeyVerify", _verified, Effect.ONCE, request)


def rekey_cancel(*, verification: bool) -> Call[RekeyStatus]:
    """Build the call that cancels a rekey or restarts its verification."""
    request = pb.RekeyCancelRequest(verification=verification)
    return _SERVICE.call("RekeyCancel", _rekey, Effect.ONCE, request)


def rekey_recover(nonce: str, provider: str) -> Call[NewShares]:
    """Build the call that generates the new shares through an auto-unseal provider."""
    request = pb.RekeyRecoverRequest(nonce=text(nonce, name="nonce"), provider=text(provider, name="provider"))
    return _SERVICE.call("RekeyRecover", _recovered, Effect.ONCE, request)


def root_init(otp: str, pgp_key: str) -> Call[RootStatus]:
    """Build the call that starts root token generation."""
    request = pb.GenerateRootInitRequest(otp=text(otp, name="otp"), pgp_key=text(pgp_key, name="pgp_key"))
    return _SERVICE.call("GenerateRootInit", _root, Effect.ONCE, request)


def root_status() -> Call[RootStatus]:
    """Build the call that reads the status of the rekey or root token generation in progress."""
    return _SERVICE.call("GenerateRootStatus", _root, Effect.READ)


def root_update(share: str, nonce: str) -> Call[RootStatus]:
    """Build the call that submits a key share."""
    request = pb.GenerateRootUpdateRequest(nonce=text(nonce, name="nonce"), share=_share(share))
    return _SERVICE.call("GenerateRootUpdate", _root, Effect.ONCE, request)


def root_cancel(nonce: str) -> Call[RootStatus]:
    """Build the call that cancels root token generation."""
    return _SERVICE.call(
        "GenerateRootCancel", _root, Effect.ONCE, pb.GenerateRootCancelRequest(nonce=text(nonce, name="nonce"))
    )


def rotate() -> Call[KeyStatus]:
    """Build the call that rotates the data encryption key."""
    return _SERVICE.call("Rotate", _keys, Effect.ONCE)


def key_status() -> Call[KeyStatus]:
    """Build the call that reads the status of the data encryption key."""
    return _SERVICE.call("KeyStatus", _keys, Effect.READ)


def configure_rotation(
    *,
    interval: timedelta | None,
    max_encryptions: int | None,
    reencrypt: bool | None,
    rate: int | None,
    keep_terms: int | None,
) -> Call[KeyStatus]:
    """Build the call that updates the rotation settings that are not None."""
    request = pb.ConfigureRotationRequest(
        interval_seconds=None if interval is None else whole_seconds(interval.total_seconds()),
        max_encryptions=check_unsigned(max_encryptions, name="max_encryptions"),
        reencrypt=reencrypt,
        rate=check_unsigned(rate, name="rate", bits=32),
        keep_terms=check_unsigned(keep_terms, name="keep_terms", bits=32),
    )
    return _SERVICE.call("ConfigureRotation", _keys, Effect.ONCE, request)


def _share(share: str) -> str:
    share = text(share, name="share").strip()
    if not share:
        raise LocalError("a key share is required.", field="share")
    return share


def _rekey(response: Any) -> RekeyStatus:
    return _state(response.state)


def _started(response: pb.RekeyInitResponse) -> RekeyStatus:
    return _state(response.state, tuple(response.warnings))


def _state(state: pb.RekeyState, warnings: tuple[str, ...] = ()) -> RekeyStatus:
    return result(RekeyStatus, state, shares=state.secret_shares, threshold=state.secret_threshold, warnings=warnings)


def _step(response: pb.RekeyUpdateResponse) -> RekeyStatus | NewShares:
    return _new_shares(response.new_shares) if response.HasField("new_shares") else _state(response.state)


def _verified(response: pb.RekeyVerifyResponse) -> tuple[RekeyStatus, bool]:
    return _state(response.state), response.complete


def _recovered(response: pb.RekeyRecoverResponse) -> NewShares:
    return _new_shares(response.new_shares)


def _new_shares(message: pb.NewShares) -> NewShares:
    in_force = _IN_FORCE.get(message.in_force, "unknown")
    return result(NewShares, message, threshold=message.secret_threshold, in_force=in_force)


def _root(response: Any) -> RootStatus:
    optional_fields = {name: getattr(response, name, "") for name in ("otp", "encoded_token")}
    return result(RootStatus, response.state, complete=getattr(response, "complete", False), **optional_fields)


def _keys(response: Any) -> KeyStatus:
    state: pb.KeyState = response.state
    policy = result(RotationPolicy, state.policy, interval_s=state.policy.interval_seconds)
    at = result(Reencryption, state.reencryption) if state.HasField("reencryption") else None
    return result(KeyStatus, state, policy=policy, reencryption=at)
