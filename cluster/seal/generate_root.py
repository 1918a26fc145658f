"""Root token generation: the key share holders create a new root token when no token is left.

    init -> an OTP for the initiator -> a threshold of current shares -> the token, XORed with the OTP

Neither the encoded token nor the OTP is useful alone. The OTP is stored in the ceremony's encrypted record, so the
ceremony survives a leader change.
"""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.ceremony import (
    NONCE_BYTES,
    CeremonyStore,
    CeremonyView,
    ShareCollector,
    already_in_progress,
    check_nonce,
    not_in_progress,
)
from holdfast.cluster.seal.recipients import Recipients
from holdfast.cluster.seal.seal import SealManager
from holdfast.common import insecure
from holdfast.common.unpadded_base64 import STANDARD, encode_unpadded
from holdfast.proto.errors import Conflict, InvalidArgument, PermissionDenied
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

PATH = "cluster/ceremony/generate-root"

OTP_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"

PROTECTED_S = 600
"""How long after its start a root token generation cannot be cancelled without its nonce or a token.

The protection ends so that a generation that somebody else started cannot lock the key holders out."""

_WHAT = "root token generation"
_OTHER_WAY = "run `holdfast delete sys/generate-root-token/attempt` with a token"
_BEGIN = "holdfast operator generate-root -init"
_ATTEMPTS_MAX = 5

MakeToken = Callable[[Transaction], Awaitable[str]]
"""Adds a new root token's entry to a transaction and returns the token."""


class RootRecord(Redacted, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The replicated state of a root token generation. `otp` is empty if the token is encrypted to an OpenPGP key."""

    nonce: str
    otp: str
    recipients: Recipients | None = None


class RootStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a root token generation.

    nonce: empty if no generation is in progress.
    encoded: the token, XORed with the OTP in unpadded base64, or encrypted to the OpenPGP key. Set only in the response
        to the final share.
    otp: set only in the response to `init`, if the server generated it.
    """

    required: int
    nonce: str = ""
    progress: int = 0
    fingerprint: str = ""
    complete: bool = False
    otp: str = ""
    encoded: str = ""

    def __repr__(self) -> str:
        return f"<RootStatus progress={self.progress} complete={self.complete}>"


class GenerateRoot:
    """Runs root token generation on the leader. A cluster runs one generation at a time for each kind of token.

    token_chars: the length of a token.
    path: where the ceremony's record is stored.
    what, begin: the ceremony's name and the command that starts it, for error messages.
    """

    def __init__(
        self,
        consensus: Consensus,
        seal: SealManager,
        *,
        make_token: MakeToken,
        token_chars: int,
        runtime: Runtime,
        wait_s: float = 60.0,
        path: str = PATH,
        what: str = _WHAT,
        begin: str = _BEGIN,
    ) -> None:
        self._what, self._begin = what, begin
        self._make_token = make_token
        self._token_chars = token_chars
        self._runtime = runtime
        self._shares = ShareCollector(runtime.random_bytes)
        self._lock = asyncio.Lock()
        self._is_root = path == PATH
        self._protected_until_s = 0.0
        self._store = CeremonyStore(path, RootRecord, consensus=consensus, seal=seal, runtime=runtime, wait_s=wait_s)

    def reset(self) -> None:
        """Discard the key shares submitted so far. The root token generation stays in progress."""
        self._shares.reset()

    async def status(self) -> RootStatus:
        """Return the status of the root token generation. Raises Sealed, NotLeader or NoLeader."""
        return self._status(await self._store.open())

    async def init(self, *, otp: str, recipients: Recipients | None) -> RootStatus:
        """Start a root token generation.

        If `otp` is empty, a one-time password is generated, unless `recipients` gives one OpenPGP key instead. Raises
        InvalidArgument, or FailedPrecondition if a generation is in progress.
        """
        if otp and recipients is not None:
            raise InvalidArgument("specify an OTP or an OpenPGP key, not both", field="otp")
        if otp and (len(otp) != self._token_chars or not (otp.isascii() and otp.isprintable())):
            raise InvalidArgument(
                f"the OTP must have {self._token_chars} printable ASCII characters; generate one with"
                " `holdfast operator generate-root -generate-otp`",
                field="otp",
            )
        generated_otp = "" if otp or recipients is not None else make_otp(self._runtime.random_bytes, self._token_chars)
        async with self._lock:
            view = await self._store.open()
            if view.record is not None:
                raise already_in_progress(self._what, view.record.nonce)
            view.record = RootRecord(
                nonce=self._runtime.random_bytes(NONCE_BYTES).hex(), otp=otp or generated_otp, recipients=recipients
            )
            self._store.put(view, view.record)
            await self._commit(view)
            self._protected_until_s = self._runtime.monotonic() + PROTECTED_S
            return msgspec.structs.replace(self._status(view), otp=generated_otp)

    async def submit_share(self, nonce: str, text: str) -> RootStatus:
        """Submit a share. The response to the share that reaches the threshold contains the encoded token.

        Raises InvalidArgument (wrong nonce), ShareRejected, FailedPrecondition, or OutcomeUnknown if a token may have
        been created but not delivered.
        """
        async with self._lock:
            view = await self._store.open()
            record = self._active_record(view)
            check_nonce(nonce, record.nonce)
            share_key = self._shares.submit_share(record.nonce, view.config, text)
            if share_key is None:
                return self._status(view)
            del share_key  # only its validity matters
            return await self._generate(view, record)

    async def cancel(self, nonce: str = "", *, anonymous: bool = False) -> RootStatus:
        """Cancel the ceremony. Raise FailedPrecondition if none is in progress, and PermissionDenied (PROTECTED_S).

        The status shows the nonce to anyone, so it does not suffice on a node that forbids insecure settings.
        """
        async with self._lock:
            view = await self._store.open()
            record = self._active_record(view)
            left_s = self._protected_until_s - self._runtime.monotonic()
            is_protected = anonymous and self._is_root and left_s > 0
            if is_protected and insecure.is_forbidden():
                raise PermissionDenied(
                    f"{insecure.FORBIDDEN}, so the {self._what} cannot be cancelled without a token for another"
                    f" {left_s:.0f} s: wait, or {_OTHER_WAY}"
                )
            if is_protected and nonce != record.nonce:
                raise PermissionDenied(
                    f"the {self._what} cannot be cancelled without its nonce for another {left_s:.0f} s: run"
                    f" `holdfast operator generate-root -cancel -nonce=NONCE`, or {_OTHER_WAY}"
                )
            self._store.delete(view)
            await self._commit(view)
            self.reset()
            view.record = None
            return self._status(view)

    async def _generate(self, view: CeremonyView[RootRecord], record: RootRecord) -> RootStatus:
        seen = view.seal_revision
        for _ in range(_ATTEMPTS_MAX):
            token = await self._make_token(view.transaction)
            encoded = xor_encode(token, record.otp) if record.otp else _encrypted(record, token)
            self._store.delete(view)
            if await self._store.commit(view):
                view.record = None
                return msgspec.structs.replace(self._status(view), complete=True, encoded=encoded)
            view = await self._store.open()
            if view.record != record or view.seal_revision != seen:
                break
        raise Conflict("the token generation was changed concurrently: no token was created")

    def _active_record(self, view: CeremonyView[RootRecord]) -> RootRecord:
        if view.record is None:
            raise not_in_progress(self._what, self._begin)
        return view.record

    async def _commit(self, view: CeremonyView[RootRecord]) -> None:
        if not await self._store.commit(view):
            raise Conflict("the token generation was changed concurrently: check its status")

    def _status(self, view: CeremonyView[RootRecord]) -> RootStatus:
        record = view.record
        if record is None:
            return RootStatus(required=view.config.threshold)
        recipients = record.recipients
        return RootStatus(
            required=view.config.threshold,
            nonce=record.nonce,
            progress=self._shares.submitted(record.nonce),
            fingerprint="" if recipients is None else recipients.fingerprints()[0],
        )


def make_otp(random_bytes: Callable[[int], bytes], chars: int) -> str:
    """Return a one-time password of uniformly distributed letters and digits."""
    characters: list[str] = []
    limit = 256 - 256 % len(OTP_ALPHABET)
    while len(characters) < chars:
        characters += [OTP_ALPHABET[byte % len(OTP_ALPHABET)] for byte in random_bytes(chars) if byte < limit]
    return "".join(characters[:chars])


def xor_encode(token: str, otp: str) -> str:
    """Return the token XORed with the OTP, in base64 without padding."""
    assert len(token) == len(otp), "the OTP was checked when the ceremony began"
    mixed = bytes(a ^ b for a, b in zip(token.encode("ascii"), otp.encode("ascii"), strict=True))
    return encode_unpadded(mixed, STANDARD)


def _encrypted(record: RootRecord, token: str) -> str:
    assert record.recipients is not None, "a ceremony has an OTP or a recipient"
    return record.recipients.encrypt([token])[0]
