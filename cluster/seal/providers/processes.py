"""Runs each provider call in its own short-lived process.

Inside the node's process, a provider's library (a vendor's PKCS#11 module, boto3, pyrage) would share memory with the
keys. A crash in it would seal every node within a minute, a hang could not be interrupted, loading it would block the
event loop, and its buffers, which sealing cannot wipe, would hold the key to the stored wrap.

A process is killed at the deadline, on sealing and on shutdown, and its memory is released with it. Each process starts
fresh, so it finds an HSM that was reconnected. The cost is one process start per call, about once a minute.

Each provider has one worker at a time, and two checks run concurrently. The response is read without the event loop's
streams, whose buffer would survive sealing.
"""

import asyncio
import contextlib
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Collection, Iterator
from pathlib import Path

import msgspec

from holdfast.cluster.seal.providers.contract import CALL_TIMEOUT_S, Health, ProviderError
from holdfast.cluster.seal.providers.rejected_credentials import RejectedCredentials
from holdfast.cluster.seal.providers.requests import ProviderRequest, ProviderResponse
from holdfast.storage.decoding import MALFORMED

WORKER = "holdfast.cluster.seal.providers.worker"
KILL_WAIT_S = 1.0
ANSWER_BYTES_MAX = 32 * 1024
_LOCAL_TYPES = ("age", "pkcs11")
_orders = msgspec.msgpack.Encoder()
_answers = msgspec.msgpack.Decoder(ProviderResponse)


class ProviderProcesses:
    """Runs each auto-unseal provider call in a subprocess, one at a time per provider, as HSMs allow few sessions.

    memory: a file that persists the digests of rejected credentials across restarts. The addresses of the
    providers' servers are stored beside it.
    """

    def __init__(self, *, timeout_s: float = CALL_TIMEOUT_S, worker: str = WORKER, memory: Path | None = None) -> None:
        self._timeout_s = timeout_s
        self._worker = worker
        self._turns: dict[str, asyncio.Lock] = {}
        self._spent = RejectedCredentials(memory)
        self._address_file = "" if memory is None else str(memory.with_name("seal-addresses.json"))

    async def run(self, order: ProviderRequest) -> bytes:
        name = order.name
        token_label = order.parameters.get("token", "")
        # A key service and its login service are two names, and a dead name server delays each by five seconds.
        timeout_s = self._timeout_s if order.type in _LOCAL_TYPES else 2 * self._timeout_s
        try:
            async with asyncio.timeout(timeout_s), self._turns.setdefault(name, asyncio.Lock()):
                order = msgspec.structs.replace(
                    order, spent=self._spent.of(name, token_label), seconds=timeout_s, address_file=self._address_file
                )
                answer, code = await self._process(order)
        except TimeoutError:
            raise ProviderError(
                Health.TIMEOUT,
                f"the provider did not respond within {timeout_s:g} s; check that it is running and reachable",
            ) from None
        except OSError as error:
            raise ProviderError(
                Health.FAILED, f"the provider's worker process could not be started ({error.strerror})"
            ) from None
        if code != 0:
            raise ProviderError(
                Health.FAILED, f"the provider's worker process exited with code {code}; check the provider's library"
            )
        if answer is None:
            raise ProviderError(Health.FAILED, "the provider's worker process sent an invalid response")
        self._spent.remember(name, answer.spent, token_label)
        return answer.result()

    def keep(self, names: Collection[str]) -> None:
        for name in [name for name in self._turns if name not in names]:
            self._turns.pop(name)
        self._spent.keep(names)

    async def _process(self, order: ProviderRequest) -> tuple[ProviderResponse | None, int]:
        """Run the worker on a request. Return its response (None if malformed) and its exit code."""
        ours, theirs = os.pipe()
        try:
            try:
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-P", "-m", self._worker, stdin=PIPE, stdout=theirs, stderr=DEVNULL
                )
            finally:
                os.close(theirs)
            try:
                assert process.stdin is not None
                with contextlib.suppress(ConnectionError), _wiped() as message:
                    _orders.encode_into(order, message)
                    process.stdin.write(message)
                    await process.stdin.drain()  # if it exited without reading, its exit code says why
                process.stdin.close()
                with _wiped() as message:
                    received = await _read_all(ours, message)
                    try:
                        answer = _answers.decode(memoryview(message)[:received])
                    except MALFORMED:
                        answer = None
                return answer, await process.wait()
            finally:
                if process.returncode is None:
                    await kill(process)
        finally:
            os.close(ours)


async def kill(process: asyncio.subprocess.Process) -> None:
    """Kill a process that may be unresponsive."""
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    with contextlib.suppress(TimeoutError):  # do not wait for a process that is stuck in the kernel
        async with asyncio.timeout(KILL_WAIT_S):
            await process.wait()


@contextlib.contextmanager
def _wiped() -> Iterator[bytearray]:
    """Yield a buffer for a message that contains a key, and zero it afterwards.

    Freeing the buffer is not enough: its memory could be reused by another object, and sealing would not wipe it.
    """
    message = bytearray(ANSWER_BYTES_MAX)
    try:
        yield message
    finally:
        message[:] = bytes(len(message))


async def _read_all(source: int, into: bytearray) -> int:
    """Read a pipe to its end into a buffer, and return the byte count. Raise ProviderError if the buffer fills.

    The event loop's streams are avoided because their buffer lives as long as the loop.
    """
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[None] = loop.create_future()
    received = 0

    def readable() -> None:
        nonlocal received
        with contextlib.suppress(BlockingIOError):
            part = os.readv(source, [memoryview(into)[received:]])
            received += part
            if (not part or received == len(into)) and not ended.done():
                ended.set_result(None)

    os.set_blocking(source, False)
    loop.add_reader(source, readable)
    try:
        await ended
    finally:
        loop.remove_reader(source)
    if received == len(into):
        raise ProviderError(Health.FAILED, "the provider's worker process sent a response that is too large")
    return received
