"""Packet delay, loss, duplication, corruption and bandwidth limits."""

from hypothesis import given
from hypothesis import strategies as st

from holdfast.chaos.hosts.contract import LinkImpairment
from holdfast.chaos.hosts.switch import HEADERS, QUEUE_S_MAX, ImpairedLink
from holdfast.chaos.seeded_random import seeded

FRAME = bytes(range(200))


def link(**quality: float) -> ImpairedLink:
    return ImpairedLink(LinkImpairment(**quality), seeded(7, "test"))


def test_frame_latency_is_delay_plus_jitter() -> None:
    slow = link(delay_ms=20, jitter_ms=10)
    late = [at_s for _ in range(200) for at_s, _ in slow.pass_on(FRAME, 5.0)]
    assert len(late) == 200
    assert min(late) >= 5.02
    assert max(late) <= 5.03
    assert max(late) - min(late) > 0.005


def test_loss_and_duplication_rates_match_settings() -> None:
    assert 150 < sum(not copies for copies in (link_.pass_on(FRAME, 0) for link_ in [link(loss=0.2)] * 1000)) < 250
    assert sum(len(copies) for copies in (one.pass_on(FRAME, 0) for one in [link(duplicate=1)] * 10)) == 20


def test_corruption_flips_one_bit_behind_the_headers() -> None:
    [(_, damaged)] = link(corrupt=1).pass_on(FRAME, 0)
    assert damaged[:HEADERS] == FRAME[:HEADERS]
    assert sum((a ^ b).bit_count() for a, b in zip(damaged, FRAME, strict=True)) == 1


def test_bandwidth_limit_delays_frames_and_drops_overflow() -> None:
    narrow = link(bandwidth_kbps=8)  # a thousand bytes a second
    sent = [at_s for _ in range(20) for at_s, _ in narrow.pass_on(FRAME, 1.0)]
    assert sent[:3] == [1.2, 1.4, 1.6] or [round(at_s, 3) for at_s in sent[:3]] == [1.2, 1.4, 1.6]
    assert len(sent) < 20
    assert max(sent) <= 1.0 + QUEUE_S_MAX + 0.21


@given(st.integers(), st.floats(0, 1), st.floats(0, 1), st.floats(0, 1))
def test_same_seed_is_deterministic(seed: int, loss: float, duplicate: float, reorder: float) -> None:
    quality = LinkImpairment(delay_ms=3, jitter_ms=9, loss=loss, duplicate=duplicate, reorder=reorder, corrupt=0.5)
    first, second = (ImpairedLink(quality, seeded(seed, "a", "b")) for _ in range(2))
    for number in range(20):
        assert first.pass_on(FRAME, number) == second.pass_on(FRAME, number)
