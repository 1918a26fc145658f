"""When the main process considers a worker stuck."""

import pytest

from holdfast.server.workers.process import STUCK_PINGS, WorkerProcess


async def test_a_worker_is_killed_only_after_it_has_stopped_sending() -> None:
    worker = WorkerProcess(1, lambda error: pytest.fail(str(error)))
    worker.mark_ready()
    worker.link.data_received((2**20).to_bytes(4))  # a large message, behind which the replies to pings wait
    for _ in range(2 * STUCK_PINGS):
        worker.ping()
        worker.link.data_received(bytes(100))
    assert not worker.problem
    for _ in range(STUCK_PINGS + 1):
        worker.ping()
    assert worker.problem == "it did not respond"
