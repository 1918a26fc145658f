"""The scale benchmark uses the same read pattern for small and large stores."""

from random import Random
from typing import Any

from holdfast.benchmarks import scale
from holdfast.benchmarks.workloads.contract import Plan


class Server:
    """Records the requested secrets without connecting."""

    def __init__(self) -> None:
        self.asked: list[int] = []
        self.calls = self

    def connect(self, count: int, concurrency: int) -> list[Any]:
        return []

    def get(self, number: int) -> None:
        self.asked.append(number)

    def put(self, number: int) -> None:
        self.asked.append(number)

    def list(self, folder: str, names: int) -> None:
        pass


def test_cold_reads_use_new_secrets_and_warm_reads_repeat_them() -> None:
    servers, plan = {secrets: Server() for secrets in (scale.FIRST, 1_000_000)}, Plan(3, 1.0, 1.0, 1, 0.0, 1, 1)
    for workload in scale._workloads(servers):  # type: ignore[arg-type]  # they have what is asked of them
        for number in range(1 + plan.rounds):
            for server in servers.values():
                with workload.ready(server, plan, Random(number)):  # type: ignore[arg-type]
                    pass
    for secrets, server in servers.items():
        first, again = server.asked[: 4 * 500], server.asked[4 * 500 :]
        assert len(set(first)) == len(first)
        assert again == again[:1000] * 8
        assert len(set(again)) == 1000
        assert not set(first) & set(again)
        assert max(server.asked) > secrets * 0.9  # all over the store
