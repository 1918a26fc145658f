"""The one call by which a cluster becomes a secondary: over the primary's API port, which the token vouches for. The
root key comes back encrypted to a key that is made for this call."""

from __future__ import annotations

import base64
import binascii
import json
import ssl
from collections.abc import Callable
from http.client import HTTPException, HTTPSConnection

import msgspec

from holdfast.cluster.replication.records import Epoch, Mode, Site, Standing
from holdfast.cluster.seal.key_transfer import KeyRequest
from holdfast.common.tls import client_context
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, PermissionDenied, Unavailable
from holdfast.server.config import parse_address
from holdfast.server.replication.secondary_token import SecondaryToken
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.redacted import Redacted

PATH = "sys/replication/dr/primary/activate"

ANSWER_S = 20.0
ANSWER_BYTES_MAX = 1024 * 1024


class ActivationRequest(Redacted, frozen=True):
    """What the new secondary says. site: its own. mode: what it is to be for, as the token says.
    supported_level: its highest feature level. Release 0.2.0 omits it."""

    secret: bytes
    key: KeyRequest
    site: Site
    mode: Mode = Mode.DR
    supported_level: int = FeatureLevel.V0_2.value


class ActivationResponse(msgspec.Struct, frozen=True):
    """What it is given. root_key: see key_transfer. keyring: as all clusters have it. site: the primary. upstream: see
    Standing. exported_keys: see `Keyring.export_keys`."""

    root_key: bytes
    keyring: bytes
    epochs: tuple[Epoch, ...]
    site: Site
    secondary_id: str
    upstream: Standing | None = None
    exported_keys: bytes = b""

    def __repr__(self) -> str:
        return f"<ActivationResponse to {self.secondary_id}>"


def pack(message: ActivationRequest | ActivationResponse) -> str:
    """A message as a member of JSON."""
    return base64.b64encode(msgspec.msgpack.encode(message)).decode()


def unpack(text: str) -> ActivationRequest:
    """What a new secondary says. Raises InvalidArgument."""
    try:
        return msgspec.msgpack.decode(base64.b64decode(text, validate=True), type=ActivationRequest)
    except (binascii.Error, ValueError, *MALFORMED):
        raise InvalidArgument("request is not what another cluster sends", field="request") from None


def activate(token: SecondaryToken, asked: ActivationRequest, *, say: Callable[[str], None]) -> ActivationResponse:
    """Use a token at the first address that serves. Blocks. Raises PermissionDenied when the primary refuses it, and
    Unavailable with what each address said."""
    context = client_context(cadata=token.authority)
    problems: list[str] = []
    for address in token.addresses:
        try:
            return _ask(address, context, asked)
        except Unavailable as error:
            problems.append(f"{address}: {error.message}")
            say(problems[-1])
    raise Unavailable(f"no node of the primary could be asked ({'; '.join(problems)})")


def _ask(address: str, context: ssl.SSLContext, asked: ActivationRequest) -> ActivationResponse:
    host, port = parse_address(address)
    connection = HTTPSConnection(host, port, timeout=ANSWER_S, context=context)
    try:
        body = json.dumps({"request": pack(asked)})
        connection.request("POST", f"/v1/{PATH}", body, {"Content-Type": "application/json", "Connection": "close"})
        answer = connection.getresponse()
        status, text = answer.status, answer.read(ANSWER_BYTES_MAX)
    except (OSError, HTTPException) as error:
        told = getattr(error, "verify_message", "") or getattr(error, "strerror", "") or type(error).__name__
        raise Unavailable(str(told)) from None
    finally:
        connection.close()
    try:
        found = json.loads(text)
        if status == 200:
            return msgspec.msgpack.decode(base64.b64decode(found["data"]["answer"]), type=ActivationResponse)
        message = "; ".join(found["errors"])
    except (ValueError, KeyError, TypeError, *MALFORMED):
        raise Unavailable(f"it answers with something else (HTTP status {status})") from None
    raise _refusal(status, message)


def _refusal(status: int, message: str) -> HoldfastError:
    if status == 403:
        return PermissionDenied(f"the primary refuses: {message}")
    return FailedPrecondition(f"the primary refuses: {message}") if 400 <= status < 429 else Unavailable(message)
