"""Activation of a secondary, on both the primary and the secondary."""

import asyncio
import base64
import binascii
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import msgspec
import structlog

from holdfast.cluster.peer.tls import certificates
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import epochs, timelines
from holdfast.cluster.replication.drills import check_may_follow
from holdfast.cluster.replication.key_adoption import key_adoption_batch
from holdfast.cluster.replication.records import Epoch, Mode, ReplicationState, Secondary
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.replication.source import check_secondary_level
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.key_transfer import PendingKey, wrap
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.common.padded_base64 import decode_padded
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, InvalidArgument, OutcomeUnknown
from holdfast.server.config import parse_address
from holdfast.server.replication import activation, secondary_token
from holdfast.server.replication.activation import ActivationRequest, ActivationResponse
from holdfast.server.replication.inheritance import Inheritance
from holdfast.server.replication.secondary_token import SecondaryToken
from holdfast.storage.keyring import KEY_BYTES, split_link
from holdfast.storage.transaction import Transaction

KEY_PATH = "cluster/replication/activation-key"
"""The storage path of this cluster's activation private key, for secondary tokens issued for its public key."""

COMMIT_S = 10.0

_log = structlog.stdlib.get_logger(__name__)


class Enrolment:
    """Issues and redeems secondary tokens.

    api_authority: returns the PEM certificates with which a secondary verifies this node's API port.
    """

    def __init__(
        self,
        replication: Replication,
        *,
        raft: RaftNode,
        consensus: Consensus,
        seal: SealManager,
        api_authority: Callable[[], str],
        check_members: Callable[[], Awaitable[int]],
        inheritance: Inheritance,
        runtime: Runtime,
    ) -> None:
        self._inheritance = inheritance
        self._replication = replication
        self._raft = raft
        self._consensus = consensus
        self._seal = seal
        self._api_authority = api_authority
        self._check_members = check_members
        self._runtime = runtime

    # Primary

    async def invite(self, name: str, *, ttl_s: int, mode: Mode, public_key: str) -> str:
        """Return a single-use secondary token.

        public_key: the result of `public_key` on the only cluster that may use the token; empty for any cluster.
        """
        if not self._api_authority():
            raise FailedPrecondition(f"every listener of this node has tls_disable, but {activation.TLS_REQUIRED}")
        key = _decode_public_key(public_key) if public_key.strip() else b""
        secret = await self._replication.transitions.invite(name, ttl_s=ttl_s, mode=mode, public_key=key)
        site = self._replication.site()
        addresses = tuple(peer.member.api_address for peer in self._raft.status().peers)
        return secondary_token.encode(
            SecondaryToken(site.cluster_id, site.name, addresses, self._api_authority(), secret)
        )

    async def admit(self, request: str) -> tuple[Secondary | None, str]:
        """Redeem a new secondary's token. Return the secondary and the response, which contains the root key encrypted
        to the secondary's public key. If it must first test audit devices, return None and a response with those.
        """
        activation_request = activation.unpack(request)
        certificates(activation_request.site.authority.encode())  # an invalid CA would break the whole trust bundle
        check_secondary_level(activation_request.supported_level, self._raft.state.feature_level)
        _ = self._seal.barrier  # raises Sealed before the token is consumed
        if (current := self._replication.state_tracker.current) is not None:
            _check_related(current.epochs, activation_request.required_epochs, activation_request.site.name)
        invitation = self._replication.transitions.find_invitation(
            activation_request.secret, activation_request.key.public_key, activation_request.mode
        )
        if activation_request.wants_devices and (devices := await self._inheritance.offer_devices()):
            offer = ActivationResponse(b"", b"", (), self._replication.site(), invitation.id, devices=devices)
            return None, activation.pack(offer)
        profile = await self._inheritance.read_profile()
        admit = self._replication.transitions.admit
        secondary = await admit(
            activation_request.secret,
            activation_request.key.public_key,
            activation_request.site,
            activation_request.mode,
            activation_request.downstream_ids,
        )
        await self._seal.refresh()
        keyring = self._seal.barrier.keyring
        site, replication_state = self._replication.site(), self._replication.state_tracker.current
        record = self._raft.state.get(KEYRING_KEY)
        assert replication_state is not None
        assert record is not None, "the node is unsealed"
        root_key = self._seal.with_root_key(
            lambda root_key: wrap(
                keyring.shared_key(root_key),
                activation_request.key,
                sender=site.cluster_id,
                receiver=activation_request.site.cluster_id,
            )
        )
        exported = self._seal.with_root_key(lambda key: keyring.export_keys(key, self._runtime.random_bytes))
        stored = split_link(record.value)[1]
        response = ActivationResponse(
            root_key,
            stored,
            replication_state.epochs,
            site,
            secondary.id,
            replication_state.upstream,
            exported,
            timelines.own(self._raft.state),
            replication_state.siblings_of(secondary.id),
            profile,
        )
        return secondary, activation.pack(response)

    # Secondary

    async def public_key(self) -> str:
        """Generate a key pair for the next activation, and return the public key."""
        private_key = self._runtime.random_bytes(KEY_BYTES)
        txn = Transaction(self._consensus, self._seal.barrier)
        txn.put(KEY_PATH, private_key)
        await self._consensus.propose(txn.batch(), timeout_s=COMMIT_S)
        pending = PendingKey(
            cluster_id="", receiver="", random_bytes=self._runtime.random_bytes, private_key=private_key
        )
        return base64.b64encode(pending.request.public_key).decode()

    async def follow(
        self,
        token: SecondaryToken,
        mode: Mode,
        address: str = "",
        *,
        required_epochs: tuple[str, ...] = (),
        check_data: Callable[[], Awaitable[None]] | None = None,
        inherits_devices: bool = False,
    ) -> tuple[ReplicationState, tuple[str, ...]]:
        """Redeem the token, adopt the primary's keys and become its secondary. Return the new state and the warnings.

        address: overrides the token's API addresses.
        required_epochs: if not empty, raise FailedPrecondition unless the primary has one of these epochs.
        check_data: raises if this cluster's data may not be replaced (see `Transitions.follow`).
        inherits_devices: first test and enable the primary's audit devices.
        """
        if address.strip():
            token = msgspec.structs.replace(token, addresses=(host_and_port(address, "primary_api_addr"),))
        check_may_follow(self._raft.state, mode)
        supported_level = await self._check_members()
        site = self._replication.site()
        private_key = await Transaction(self._consensus, self._seal.barrier).get(KEY_PATH) or b""
        pending = PendingKey(
            cluster_id=token.cluster_id,
            receiver=site.cluster_id,
            random_bytes=self._runtime.random_bytes,
            private_key=private_key,
        )
        current = self._replication.state_tracker.current
        downstream = () if current is None else tuple(entry.site.cluster_id for entry in current.secondaries)
        request = ActivationRequest(
            token.secret, pending.request, site, mode, supported_level, required_epochs, downstream, inherits_devices
        )

        def report_problem(problem: str) -> None:
            _log.warning("primary_not_reached", message=problem)

        async def send(message: ActivationRequest) -> ActivationResponse:
            return await asyncio.to_thread(activation.activate, token, message, report_problem=report_problem)

        warnings: tuple[str, ...] = ()
        response = await send(request)
        if response.devices:
            warnings = await self._inheritance.adopt_devices(response.devices)
            response = await send(msgspec.structs.replace(request, wants_devices=False))
        warnings += await self._inheritance.compare(response.profile, mode)
        shared_key = pending.open(response.root_key, sender=token.cluster_id)
        adopt_keys = partial(
            key_adoption_batch,
            self._raft,
            self._seal,
            keyring=response.keyring,
            shared_key=shared_key,
            exported_keys=response.exported_keys,
            mode=mode,
            random_bytes=self._runtime.random_bytes,
        )
        transitions = self._replication.transitions
        try:
            _check_related(response.epochs, required_epochs, site.name)
            replication_state = await transitions.follow(
                response.site,
                response.epochs,
                response.secondary_id,
                adopt_keys,
                mode,
                response.upstream,
                response.timeline,
                check_data,
                response.siblings,
            )
        except OutcomeUnknown, Fatal:
            raise
        except HoldfastError as error:  # not retryable: the primary would reject the token
            raise FailedPrecondition(
                f"{error.message}. The secondary token has been used: before the next attempt, revoke the secondary"
                f" {response.secondary_id!r} at the primary and generate a new token"
            ) from None
        await self._seal.refresh()
        return replication_state, warnings


def _check_related(history: Sequence[Epoch], required_epochs: Sequence[str], secondary_name: str) -> None:
    if required_epochs and not epochs.are_related(history, required_epochs):
        raise FailedPrecondition(
            "the new primary has no replication history in common with the secondary, so its data would replace all of"
            " the secondary's secrets. To keep them, promote the secondary instead. To replace them, set confirm to"
            f" the secondary's name, {secondary_name!r}"
        )


def _decode_public_key(public_key: str) -> bytes:
    try:
        key = decode_padded("".join(public_key.split()))
    except binascii.Error, ValueError:
        key = b""
    if len(key) != KEY_BYTES:
        raise InvalidArgument(
            "secondary_public_key is invalid: pass the complete value that generate-public-key returned",
            field="secondary_public_key",
        )
    return key


def host_and_port(text: str, field: str) -> str:
    """Normalize a URL or address to host:port. Raises InvalidArgument, which names the parameter `field`."""
    if text.strip().lower().startswith("http://"):
        raise InvalidArgument(f"{field} uses http://, but {activation.TLS_REQUIRED}", field=field)
    bare = text.strip().removeprefix("https://").rstrip("/")
    try:
        parse_address(bare)
    except ValueError as error:
        raise InvalidArgument(f"{field}: {error}", field=field) from None
    return bare
