"""holdfast.v1.KeysService: rekey, rotation and root tokens.

Messages of this service carry shares, OTPs and encoded tokens: they are never logged, printed or put into an error.
"""
# ruff: noqa: N802 - method names are the protocol's

from collections.abc import Mapping
from typing import Any

from holdfast.core.plugin import Operation
from holdfast.gateways.common.call import Call, data_of
from holdfast.gateways.grpc.operator_calls import Handle, ask, build_request, to_message
from holdfast.gateways.grpc.rpc import rpc
from holdfast.proto.v1 import keys_pb2 as pb

_REKEY, _VERIFY, _ROOT = "sys/rekey/init", "sys/rekey/verify", "sys/generate-root/attempt"


class KeysService:
    """Translates calls to `sys/rekey`, `sys/generate-root`, `sys/rotate` and `sys/key-status`."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle

    @rpc
    async def RekeyInit(self, message: pb.RekeyInitRequest, call: Call) -> pb.RekeyInitResponse:
        data = {
            "secret_shares": message.secret_shares,
            "secret_threshold": message.secret_threshold,
            "require_verification": not message.skip_verification,
            "pgp_keys": list(message.pgp_keys),
            "age_recipients": list(message.age_recipients),
        }
        if message.rotate_root_key:
            data["rotate_root_key"] = True
        if message.backup:
            data["backup"] = True
        response = await self._handle(build_request(call, Operation.UPDATE, _REKEY, data))
        return pb.RekeyInitResponse(state=_rekey(data_of(response)), backup=message.backup, warnings=response.warnings)

    @rpc
    async def RekeyStatus(self, message: pb.RekeyStatusRequest, call: Call) -> pb.RekeyStatusResponse:
        return pb.RekeyStatusResponse(state=_rekey(await ask(self._handle, call, Operation.READ, _REKEY)))

    @rpc
    async def RekeyUpdate(self, message: pb.RekeyUpdateRequest, call: Call) -> pb.RekeyUpdateResponse:
        step = await self._submit_share(call, "sys/rekey/update", message)
        if "keys" in step:
            return pb.RekeyUpdateResponse(new_shares=_new_shares(step))
        return pb.RekeyUpdateResponse(state=_rekey(step))

    @rpc
    async def RekeyVerify(self, message: pb.RekeyVerifyRequest, call: Call) -> pb.RekeyVerifyResponse:
        status = await self._submit_share(call, _VERIFY, message)
        return pb.RekeyVerifyResponse(state=_rekey(status["rekey"]), complete=status["complete"])

    @rpc
    async def RekeyCancel(self, message: pb.RekeyCancelRequest, call: Call) -> pb.RekeyCancelResponse:
        status = await ask(self._handle, call, Operation.DELETE, _VERIFY if message.verification else _REKEY)
        return pb.RekeyCancelResponse(state=_rekey(status["rekey"] if message.verification else status))

    @rpc
    async def RekeyRecover(self, message: pb.RekeyRecoverRequest, call: Call) -> pb.RekeyRecoverResponse:
        data = {"nonce": message.nonce, "provider": message.provider}
        result = await ask(self._handle, call, Operation.UPDATE, "sys/rekey/recover", data)
        return pb.RekeyRecoverResponse(new_shares=_new_shares(result))

    @rpc
    async def GenerateRootInit(self, message: pb.GenerateRootInitRequest, call: Call) -> pb.GenerateRootInitResponse:
        data = {"otp": message.otp, "pgp_key": message.pgp_key}
        status = await ask(self._handle, call, Operation.UPDATE, _ROOT, data)
        return pb.GenerateRootInitResponse(state=_root(status), otp=status.get("otp", ""))

    @rpc
    async def GenerateRootStatus(
        self, message: pb.GenerateRootStatusRequest, call: Call
    ) -> pb.GenerateRootStatusResponse:
        return pb.GenerateRootStatusResponse(state=_root(await ask(self._handle, call, Operation.READ, _ROOT)))

    @rpc
    async def GenerateRootUpdate(
        self, message: pb.GenerateRootUpdateRequest, call: Call
    ) -> pb.GenerateRootUpdateResponse:
        status = await self._submit_share(call, "sys/generate-root/update", message)
        return pb.GenerateRootUpdateResponse(
            state=_root(status), complete=status["complete"], encoded_token=status["encoded_token"]
        )

    @rpc
    async def GenerateRootCancel(
        self, message: pb.GenerateRootCancelRequest, call: Call
    ) -> pb.GenerateRootCancelResponse:
        data = {"nonce": message.nonce}
        return pb.GenerateRootCancelResponse(state=_root(await ask(self._handle, call, Operation.DELETE, _ROOT, data)))

    @rpc
    async def Rotate(self, message: pb.RotateRequest, call: Call) -> pb.RotateResponse:
        return to_message(pb.RotateResponse, {"state": await ask(self._handle, call, Operation.UPDATE, "sys/rotate")})

    @rpc
    async def KeyStatus(self, message: pb.KeyStatusRequest, call: Call) -> pb.KeyStatusResponse:
        return to_message(
            pb.KeyStatusResponse, {"state": await ask(self._handle, call, Operation.READ, "sys/key-status")}
        )

    @rpc
    async def ConfigureRotation(self, message: pb.ConfigureRotationRequest, call: Call) -> pb.ConfigureRotationResponse:
        names = {"interval_seconds": "interval", "max_encryptions": "max_operations"}
        updates = {names.get(field.name, field.name): value for field, value in message.ListFields()}
        state = await ask(
            self._handle, call, Operation.UPDATE, "sys/rotate/config", updates, max_operations="max_encryptions"
        )
        return to_message(pb.ConfigureRotationResponse, {"state": state})

    async def _submit_share(
        self,
        call: Call,
        path: str,
        message: pb.RekeyUpdateRequest | pb.RekeyVerifyRequest | pb.GenerateRootUpdateRequest,
    ) -> dict[str, Any]:
        data = {"nonce": message.nonce, "key": message.share}
        return await ask(self._handle, call, Operation.UPDATE, path, data, key="share")


def _rekey(status: Mapping[str, Any]) -> pb.RekeyState:
    return to_message(pb.RekeyState, status, t="secret_threshold", n="secret_shares", pgp_fingerprints="fingerprints")


def _new_shares(made: Mapping[str, Any]) -> pb.NewShares:
    made = {**made, "in_force": f"IN_FORCE_{made['in_force'].upper()}"}
    return to_message(pb.NewShares, made, keys="shares", t="secret_threshold", pgp_fingerprints="fingerprints")


def _root(status: Mapping[str, Any]) -> pb.GenerateRootState:
    return to_message(pb.GenerateRootState, status)
