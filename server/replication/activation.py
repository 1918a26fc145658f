"""The request that activates a secondary cluster. It goes to the primary's API port, which is verified with the CA in
the activation token. The primary returns the root key, encrypted to a key that is generated for this request."""

import base64
import binascii
import json
import ssl
from collections.abc import Callable

import msgspec

from holdfast.cluster.peer.tls import certificates
from holdfast.cluster.replication.records import Epoch, Mode, ReplicationState, Secondary, Site, Timeline
from holdfast.cluster.seal.key_transfer import KeyRequest
from holdfast.common import http
from holdfast.common.file_copies import FileCopies
from holdfast.common.padded_base64 import decode_padded
from holdfast.common.tls import client_context
from holdfast.core.audit.table import Device
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, PermissionDenied, Unavailable
from holdfast.server.config import NodeConfig, client_listeners
from holdfast.server.replication.inheritance import Profile
from holdfast.server.replication.secondary_token import SecondaryToken
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.redacted import Redacted

PATH = "sys/replication/dr/primary/activate"

TLS_REQUIRED = (
    "activation transfers the root key, so it needs TLS; give the primary's nodes a listener with TLS, and pass its"
    " address to the secondary as primary_api_addr"
)

RESPONSE_TIMEOUT_S = 20.0
RESPONSE_BYTES_MAX = 1024 * 1024


class ActivationRequest(Redacted, frozen=True):
    """A new secondary's request to its primary.

    site: the secondary's identity and addresses.
    mode: the replication mode in the activation token.
    supported_level: the highest feature level (stored format version) that it supports.
    """

    secret: bytes
    key: KeyRequest
    site: Site
    mode: Mode = Mode.DR
    supported_level: int = FeatureLevel.V0_2.value
    required_epochs: tuple[str, ...] = ()
    """If not empty, the primary must have one of these epochs, or else leave the token unused."""
    downstream_ids: tuple[str, ...] = ()
    """The cluster IDs of the secondary's own secondaries."""
    wants_devices: bool = False
    """If the primary has audit devices to inherit, it returns only those, and leaves the token unused."""


class ActivationResponse(msgspec.Struct, frozen=True):
    """The primary's response to the activation of a secondary.

    root_key: the key that unwraps the keyring, encrypted to the secondary (see `key_transfer`).
    keyring: the wrapped keyring that all clusters share.
    site: the primary's identity and addresses.
    upstream: if the primary is itself a performance secondary, its state in that role.
    exported_keys: further keys that the secondary needs after a root key rotation (see `Keyring.export_keys`).
    """

    root_key: bytes
    keyring: bytes
    epochs: tuple[Epoch, ...]
    site: Site
    secondary_id: str
    upstream: ReplicationState | None = None
    exported_keys: bytes = b""
    timeline: Timeline = ()
    siblings: tuple[Secondary, ...] = ()
    """The primary's other secondaries, in case the new one is promoted before its first report."""
    profile: Profile | None = None
    devices: dict[str, Device] = {}
    """If not empty, the response has no keys, and the secondary repeats its request without `wants_devices`."""

    def __repr__(self) -> str:
        return f"<ActivationResponse to {self.secondary_id}>"


def read_api_authority(config: NodeConfig, copies: FileCopies) -> str:
    """Return the PEM certificates with which a secondary verifies this node, or "" if no listener uses TLS."""
    files = [config.api.tls.ca_file]
    if config.api.tls_disable:
        listeners = client_listeners(config).values()
        chains = [item.tls_cert_file for item in listeners if not item.tls_disable and item.socket_path is None]
        if not chains and not (config.api.advertise_tls and config.api.tls != config.cluster.tls):
            return ""  # a proxy that terminates TLS can be verified only if api.tls names its CA
        files += chains
    return "".join(certificates(copies.read(file)) for file in dict.fromkeys(files))


def pack(message: ActivationRequest | ActivationResponse) -> str:
    """Encode a message as a string for a JSON field."""
    return base64.b64encode(msgspec.msgpack.encode(message)).decode()


def unpack(text: str) -> ActivationRequest:
    """Decode a secondary's request. Raises InvalidArgument."""
    try:
        return msgspec.msgpack.decode(decode_padded(text), type=ActivationRequest)
    except (binascii.Error, ValueError, *MALFORMED):
        raise InvalidArgument(
            "request is not a valid activation request from a secondary cluster", field="request"
        ) from None


def activate(
    token: SecondaryToken, request: ActivationRequest, *, report_problem: Callable[[str], None]
) -> ActivationResponse:
    """Redeem an activation token at the first address that responds. Blocks.

    Raises PermissionDenied if the primary rejects the token, and Unavailable with the failure of each address."""
    context = client_context(cadata=token.authority)
    problems: list[str] = []
    for address in token.addresses:
        try:
            return _send_request(address, context, request)
        except Unavailable as error:
            problems.append(f"{address}: {error.message}")
            report_problem(problems[-1])
    raise Unavailable(
        f"no node of the primary could be reached ({'; '.join(problems)}). If those addresses have tls_disable:"
        f" {TLS_REQUIRED}"
    )


def _send_request(address: str, context: ssl.SSLContext, request: ActivationRequest) -> ActivationResponse:
    try:
        response = http.request(
            "POST",
            f"https://{address}/v1/{PATH}",
            limits=http.Limits(RESPONSE_TIMEOUT_S, RESPONSE_BYTES_MAX),
            body=json.dumps({"request": pack(request)}).encode(),
            headers={"Content-Type": "application/json"},
            tls=context,
            proxy=None,  # the primary is a peer
        )
    except http.HttpError as error:
        raise Unavailable(str(error)) from None
    status, text = response.status, response.body
    try:
        body = json.loads(text)
        if status == 200:
            return msgspec.msgpack.decode(base64.b64decode(body["data"]["answer"]), type=ActivationResponse)
        message = "; ".join(body["errors"])
    except (ValueError, KeyError, TypeError, *MALFORMED):
        raise Unavailable(f"the response is not an activation response (HTTP status {status})") from None
    raise _error_for_status(status, message)


def _error_for_status(status: int, message: str) -> HoldfastError:
    if status == 403:
        return PermissionDenied(f"the primary rejected the activation: {message}")
    return (
        FailedPrecondition(f"the primary rejected the activation: {message}")
        if 400 <= status < 429
        else Unavailable(message)
    )
