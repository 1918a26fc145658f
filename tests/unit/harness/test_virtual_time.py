"""Virtual time does not depend on the speed of a thread pool."""

import asyncio
import hashlib

from support.virtual.virtual_time import virtual

from holdfast.core.scheduling.worker_pool import WorkerPool


@virtual
async def test_no_deadline_passes_during_a_job_of_a_thread_pool() -> None:
    async with asyncio.timeout(1):
        await WorkerPool().run(hashlib.pbkdf2_hmac, "sha256", b"password", b"salt", 100_000)
