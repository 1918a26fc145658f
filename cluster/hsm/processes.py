"""The node's HSM client: a pool of logged-in worker processes (`worker.py`), each serving one request at a time."""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.hsm.messages import LENGTH_BYTES, FoundKey, HsmRequest, HsmResponse, HsmSettings, Login
from holdfast.cluster.hsm.signing_queue import SigningQueue
from holdfast.cluster.seal.providers.processes import kill
from holdfast.cluster.seal.providers.rejected_credentials import RejectedCredentials
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unavailable
from holdfast.storage.decoding import MALFORMED

WORKER = "holdfast.cluster.hsm.worker"

PROCESSES_MAX = 4
"""The maximum number of concurrent operations, so that a slow RSA key generation does not block signatures."""

USE_S, GENERATE_S, DESTROY_S = 10.0, 14.0, 5.0
"""The timeout of each kind of operation in seconds, including the wait for a worker."""

CHECK_S = 5.0
"""How long an encryption with a public key waits to learn whether the HSM can reverse it."""

_CHECK_PAUSE_S = 30.0
"""How long encryptions omit that check after the HSM did not answer it."""

_log = structlog.stdlib.get_logger(__name__)
_answers = msgspec.msgpack.Decoder(HsmResponse)


class _HsmUnavailable(Exception):
    """The token or its worker process failed. The message gives the reason."""


class Hsm:
    """The client for a node's PKCS#11 token. `memory` is the file that records rejected PINs (RejectedCredentials)."""

    def __init__(self, settings: HsmSettings, *, memory: Path | None = None) -> None:
        self._settings = settings
        self._spent = RejectedCredentials(memory)
        self._turns = asyncio.Semaphore(PROCESSES_MAX)
        self._logging_in = asyncio.Lock()  # so that a wrong PIN is tried once, not by four workers concurrently
        self._idle: list[Process] = []
        self._busy: set[Process] = set()
        self._closed = False
        self._last_failure = ""
        """The reason for the last failure, or empty."""
        self._decrypts: set[tuple[str, str]] = set()
        """The key types and algorithms with which `check_decryption` has succeeded."""
        self._lacks: set[tuple[str, str]] = set()
        """Those with which it failed last time, so that an outage does not make them acceptable."""
        self._check_after = 0.0
        self._signing = SigningQueue()
        self._opening = asyncio.Lock()  # so that two requests do not both generate a missing key

    @property
    def token(self) -> str:
        """The token's label."""
        return self._settings.token

    async def generate(self, label: str, object_id: bytes, kind: str) -> bytes:
        """Generate a non-extractable key. Return its public key in DER, or empty bytes for a symmetric key."""
        return await self._run(HsmRequest(operation="generate", label=label, id=object_id, type=kind), GENERATE_S)

    async def import_key(self, label: str, object_id: bytes, kind: str, private: bytes) -> None:
        """Import a key, as PKCS #8 in DER or raw symmetric bytes. It cannot be extracted afterwards."""
        await self._run(HsmRequest(operation="import", label=label, id=object_id, type=kind, value=private), USE_S)

    async def use(
        self,
        label: str,
        object_id: bytes,
        kind: str,
        does: str,
        algorithm: str,
        value: bytes,
        *,
        iv: bytes = b"",
        aad: bytes = b"",
    ) -> bytes:
        """Run a cryptographic operation with a key in the HSM, and return its output.

        kind: the key type, as the transit engine names it.
        does, algorithm: the operation, and its algorithm as named in JSON Web Algorithms.
        value: the input data.

        Raise InvalidArgument for invalid ciphertext or an unsupported algorithm.
        """
        fields = {"type": kind, "does": does, "algorithm": algorithm, "value": value, "iv": iv, "aad": aad}
        return await self._run(
            msgspec.convert({"operation": "use", "label": label, "id": object_id, **fields}, HsmRequest), USE_S
        )

    async def check_decryption(self, label: str, object_id: bytes, kind: str, algorithm: str, value: bytes) -> None:
        """Raise InvalidArgument if the HSM lacks the algorithm to decrypt `value`, which the public key encrypted.

        PKCS#11 does not list the hashes that OAEP supports, so this tries it. Encryption must survive an outage, so
        an HSM that has never answered passes.
        """
        mechanism = (kind, algorithm)
        if mechanism in self._decrypts:
            return
        loop = asyncio.get_running_loop()
        if loop.time() >= self._check_after:
            try:
                async with asyncio.timeout(CHECK_S):
                    await self.use(label, object_id, kind, "decrypt", algorithm, value)
            except InvalidArgument:
                self._lacks.add(mechanism)
            except TimeoutError, Unavailable, FailedPrecondition:
                self._check_after = loop.time() + _CHECK_PAUSE_S
            else:
                self._decrypts.add(mechanism)
                return
        if mechanism in self._lacks:
            raise InvalidArgument(
                f"nothing was encrypted, because the HSM cannot decrypt {algorithm}: use an AES key, or an algorithm"
                " that the HSM supports, such as RSA-OAEP at jose/encrypt/<name>",
                field="algorithm",
            )

    async def destroy(self, label: str, object_id: bytes = b"") -> None:
        """Destroy one object of a key, or all of them. Missing objects are ignored."""
        await self._run(HsmRequest(operation="destroy", label=label, id=object_id), DESTROY_S)

    async def holds(self, keys: Sequence[tuple[str, bytes]]) -> list[bool]:
        """Return whether the token has each key, given its label and its object's id."""
        flags = await self._run(HsmRequest(operation="find", label="", value=msgspec.msgpack.encode(keys)), USE_S)
        return list(map(bool, flags))

    async def open_managed_key(self, label: str, object_id: bytes, kind: str = "") -> FoundKey:
        """Find the one private key with this label and ID, of which one may be empty.

        kind: the type of the key to generate if there is none. Without it, a missing key raises FailedPrecondition.
        """
        order = HsmRequest(operation="open_managed", label=label, id=object_id, type=kind)
        async with self._opening:
            found = msgspec.msgpack.decode(await self._run(order, GENERATE_S), type=FoundKey)
        self._signing.clear()
        return found

    async def holds_managed_keys(self, keys: Sequence[tuple[str, bytes, bytes]]) -> list[bool]:
        """Return whether the token signs with each key, given its label, its ID and its public key."""
        order = HsmRequest(operation="find_managed", label="", value=msgspec.msgpack.encode(keys))
        return list(map(bool, await self._run(order, USE_S)))

    async def sign_with_managed_key(
        self, label: str, object_id: bytes, public: bytes, algorithm: str, digest: bytes, *, anonymous: bool = False
    ) -> bytes:
        """Return a signature that `public` verifies. Raises FailedPrecondition if the token lacks that key."""
        order = HsmRequest(
            operation="sign_managed", label=label, id=object_id, public=public, algorithm=algorithm, value=digest
        )
        return await self._signing.run(public, partial(self._run, order, USE_S), anonymous=anonymous)

    def on_unsealed(self) -> None:
        """Accept requests again; the next one logs in."""
        self._signing.clear()
        self._closed = False

    def on_sealed(self, _reason: str) -> None:
        """Close, because a sealed node must not use any key."""
        self.close()

    def close(self) -> None:
        """Kill the workers and reject requests."""
        self._closed = True
        for process in self._processes():
            if process.returncode is None:
                process.kill()
        self._idle.clear()

    async def stop(self) -> None:
        """Stop all workers permanently. Idempotent."""
        processes = self._processes()
        self.close()
        for process in processes:
            await kill(process)

    def _processes(self) -> list[Process]:
        return [*self._idle, *self._busy]

    async def _run(self, order: HsmRequest, seconds: float) -> bytes:
        """Run a request and return its data. Raise Unavailable if the token does not respond."""
        order = msgspec.structs.replace(order, seconds=seconds)
        try:
            async with asyncio.timeout(seconds), self._turns:
                response = await self._dispatch(order)
        except TimeoutError:
            raise self._unavailable(f"it did not respond within {seconds:g} s") from None
        except _HsmUnavailable as problem:
            raise self._unavailable(str(problem)) from None
        if self._last_failure:
            _log.info("hsm_back")
            self._last_failure = ""
        match response.problem:
            case "value":
                raise InvalidArgument(
                    "decryption failed: the ciphertext was changed, or was created with another key or algorithm",
                    field="value",
                )
            case "algorithm":
                raise InvalidArgument(
                    f"the HSM does not support this operation ({response.message}): use another algorithm or key type",
                    field="algorithm",
                )
            case "import":
                raise FailedPrecondition(
                    f"the HSM does not allow importing this key ({response.message}): generate the key in the"
                    " HSM, or import it without the HSM"
                )
            case "unusable":
                raise FailedPrecondition(f"the key in the HSM cannot be registered: {response.message}")
            case "replaced":
                raise FailedPrecondition(
                    "the HSM has another key under the managed key's label and ID, so nothing was signed: restore the"
                    " registered key from the token's backup"
                )
            case "key" if order.operation == "open_managed":
                raise FailedPrecondition(
                    "the HSM has no private key with this label and ID: correct key_label and key_id (hexadecimal"
                    " needs the prefix 0x), or set allow_generate_key and key_label"
                )
            case "key" if order.operation == "sign_managed":
                raise FailedPrecondition(
                    "the HSM does not hold the managed key: check that every node uses the same token, or restore the"
                    " token from its own backup"
                )
            case "key" if order.operation not in ("find", "find_managed"):
                raise FailedPrecondition(
                    "the HSM does not hold this version of the key: check that every node uses the same"
                    " token, or restore the token from its own backup"
                )
        return response.data

    def _unavailable(self, why: str) -> Unavailable:
        """Return the error for an unavailable HSM, and log the reason if it changed."""
        if why != self._last_failure and not self._closed:
            _log.warning("hsm_away", problem=why)
            self._last_failure = why
        return Unavailable(f"the HSM cannot be used: {why}. Try again, and check `hsm` in node.yaml")

    async def _dispatch(self, order: HsmRequest) -> HsmResponse:
        """Run a request on an idle worker, or on a new one.

        After an outage of the token, a worker that logged in earlier may no longer find keys. If an idle worker fails
        or reports a key error, it is killed and the request is retried on another. Only the failure of a newly started
        worker reaches the caller.
        """
        while self._idle:
            process = self._idle.pop()
            try:
                response = await self._run_on(process, order)
            except _HsmUnavailable as problem:
                _log.info("hsm_session_ended", problem=str(problem))
                continue
            if response.problem != "key":
                return response
            self._idle.remove(process)
            await kill(process)
        async with self._logging_in:
            process = await self._start_worker()
        return await self._run_on(process, order)

    async def _start_worker(self) -> Process:
        if self._closed:
            raise _HsmUnavailable("this node is sealed")
        try:
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-P", "-m", WORKER, stdin=PIPE, stdout=PIPE, stderr=DEVNULL
            )
        except OSError as error:
            raise _HsmUnavailable(f"the HSM worker process could not be started ({error.strerror})") from None
        name = self._settings.token
        response = await self._exchange(process, Login(settings=self._settings, spent=self._spent.of(name)))
        self._spent.remember(name, response.spent)
        if response.problem:
            await kill(process)
            raise _HsmUnavailable(response.message)
        return process

    async def _run_on(self, process: Process, order: HsmRequest) -> HsmResponse:
        """Run a request on a worker. On failure, kill the worker and raise _HsmUnavailable."""
        response = await self._exchange(process, order)
        if response.problem == "away" or self._closed:
            await kill(process)
            raise _HsmUnavailable(response.message or "this node is sealed")
        self._idle.append(process)
        return response

    async def _exchange(self, process: Process, message: Login | HsmRequest) -> HsmResponse:
        """Send one message and read the response. Kill a worker that does not respond: its state is unknown."""
        assert process.stdin is not None
        assert process.stdout is not None
        self._busy.add(process)
        answered = False
        try:
            if process.stdin.is_closing():  # it exited while idle, and uvloop would raise RuntimeError
                raise BrokenPipeError
            encoded = msgspec.msgpack.encode(message)
            process.stdin.write(len(encoded).to_bytes(LENGTH_BYTES, "big") + encoded)
            await process.stdin.drain()
            length = int.from_bytes(await process.stdout.readexactly(LENGTH_BYTES), "big")
            response = _answers.decode(await process.stdout.readexactly(length))
            answered = True
            return response
        except (OSError, asyncio.IncompleteReadError, *MALFORMED):
            raise _HsmUnavailable("the HSM worker process exited; check the PKCS#11 library") from None
        finally:
            self._busy.discard(process)
            if not answered:
                await kill(process)
