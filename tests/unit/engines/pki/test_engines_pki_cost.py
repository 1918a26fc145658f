"""The expensive steps of issuing a certificate are not repeated, and only slow keys use a worker thread."""

from collections import Counter
from typing import Any

import pytest
from support.node.pki import WEB, issued, pki

from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.scheduling.worker_pool import WorkerPool


@pytest.mark.parametrize(("bits", "jobs"), [(256, 0), (384, 2)])
async def test_issuance_loads_only_the_key_of_the_ca(monkeypatch: pytest.MonkeyPatch, bits: int, jobs: int) -> None:
    node = await pki({**WEB, "key_bits": bits}, key_bits=bits)
    calls = Counter[str]()

    def count(owner: object, name: str) -> None:
        original = getattr(owner, name)

        def counted(*arguments: Any, **options: Any) -> Any:
            calls[name] += 1
            return original(*arguments, **options)

        monkeypatch.setattr(owner, name, counted)

    count(private_keys, "load")
    count(WorkerPool, "run")
    await issued(node)
    assert (calls["load"], calls["run"]) == (1, jobs)
