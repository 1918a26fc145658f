"""The step that waits until followers evaluate writes."""

import itertools
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from holdfast.chaos.hosts.links import Links
from holdfast.chaos.nemesis import workers
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.nemesis.sites import distance


@pytest.mark.parametrize("is_far", [False, True])
def test_forwarded_writes_suffice_only_with_distance(is_far: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    forwards = itertools.count(step=workers.REMOTE_BATCHES_MIN)
    monkeypatch.setattr(workers, "scrape", lambda *_: {'holdfast_forwards_total{outcome="OK"}': next(forwards)})
    world = SimpleNamespace(
        cluster=SimpleNamespace(nodes=dict.fromkeys("abc")),
        second_cluster=None,
        links=Links(lambda _: None),
        until=lambda condition, *_, **__: condition(),
    )
    distance(70 if is_far else 2).inject(world)
    with nullcontext() if is_far else pytest.raises(FaultError):
        assert workers.wait_for_remote_batches(world) == {"remote_batches": 0}
