"""The limits on managed keys' signatures: with a controlled signer, and with a library that really hangs."""

import asyncio
import os
from functools import partial
from pathlib import Path

import pytest
from support.node.managed_keys import open_hsm
from support.servers.softhsm import make_softhsm

from holdfast.cluster.hsm import processes, signing_queue
from holdfast.cluster.hsm.signing_queue import ANONYMOUS_WAITING_MAX, CONCURRENT_MAX, SigningQueue
from holdfast.proto.errors import FailedPrecondition, Overloaded, Unavailable


class Signer:
    """Signs once `ready` is set, or raises `error`."""

    def __init__(self, error: Exception | None = None, *, is_ready: bool = False) -> None:
        self.error = error
        self.calls = 0
        self.completed = 0
        self.ready = asyncio.Event()
        if is_ready:
            self.ready.set()

    async def __call__(self) -> bytes:
        self.calls += 1
        await self.ready.wait()
        if self.error is not None:
            raise self.error
        self.completed += 1
        return b"signature"


async def settle() -> None:
    for _ in range(10):
        await asyncio.sleep(0)


async def test_anonymous_flood_takes_one_turn_and_delays_no_other_signature() -> None:
    queue = SigningQueue()
    slow = Signer()
    flood = [asyncio.create_task(queue.run(b"k", slow, anonymous=True)) for _ in range(ANONYMOUS_WAITING_MAX + 5)]
    await settle()
    assert slow.calls == 1
    assert await queue.run(b"k", Signer(is_ready=True), anonymous=False) == b"signature"
    slow.ready.set()
    results = await asyncio.gather(*flood, return_exceptions=True)
    assert [type(result) for result in results] == [bytes] * ANONYMOUS_WAITING_MAX + [Overloaded] * 5


async def test_signatures_leave_worker_for_transit() -> None:
    queue = SigningQueue()
    slow = Signer()
    flood = [asyncio.create_task(queue.run(b"k", slow, anonymous=index == 0)) for index in range(20)]
    await settle()
    assert slow.calls == CONCURRENT_MAX < processes.PROCESSES_MAX
    slow.ready.set()
    await asyncio.gather(*flood)


async def test_cancelled_caller_does_not_interrupt_signature() -> None:
    slow = Signer()
    caller = asyncio.create_task(SigningQueue().run(b"k", slow, anonymous=True))
    await settle()
    caller.cancel()
    await settle()
    slow.ready.set()
    await settle()
    assert slow.completed == 1


async def test_after_hang_one_signature_probes_and_others_fail_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    queue = SigningQueue()
    hanging = Signer()
    monkeypatch.setattr(signing_queue, "PAUSE_S", 0.0)
    monkeypatch.setattr(signing_queue, "SIGN_S", 0.01)
    with pytest.raises(Unavailable, match="did not respond"):
        await queue.run(b"k", hanging, anonymous=False)
    monkeypatch.setattr(signing_queue, "SIGN_S", 100.0)
    probe = asyncio.create_task(queue.run(b"k", hanging, anonymous=False))
    await settle()
    with pytest.raises(Unavailable, match="did not respond"):
        await queue.run(b"other", hanging, anonymous=False)
    assert hanging.calls == 2
    hanging.ready.set()
    await probe
    await asyncio.gather(*(queue.run(b"other", hanging, anonymous=False) for _ in range(5)))


async def test_missing_key_is_not_asked_for_again_and_stops_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(signing_queue, "PAUSE_S", 100.0)
    queue = SigningQueue()
    missing = Signer(FailedPrecondition("the key is missing"), is_ready=True)
    for _ in range(3):
        with pytest.raises(FailedPrecondition, match="missing"):
            await queue.run(b"k", missing, anonymous=True)
        await queue.run(b"other", Signer(is_ready=True), anonymous=True)
    assert missing.calls == 1


async def test_signing_resumes_after_library_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    softhsm = make_softhsm(tmp_path)
    os.mkfifo(tmp_path / "blocking.conf")
    async with open_hsm(softhsm) as hsm:
        found = await hsm.open_managed_key("ca", b"", "ecdsa-p256")
        sign = partial(hsm.sign_with_managed_key, "ca", b"", found.public, "ES256", bytes(32))
        await hsm.stop()
        hsm.on_unsealed()
        with monkeypatch.context() as patch:
            patch.setenv("SOFTHSM2_CONF", str(tmp_path / "blocking.conf"))
            patch.setattr(signing_queue, "SIGN_S", 1.0)
            results = await asyncio.gather(*(sign() for _ in range(10)), return_exceptions=True)
        assert {type(result) for result in results} == {Unavailable}
        assert await sign()
