"""The quorum watch against the full contact history: it never seals late or without cause, at any check interval."""

from hypothesis import given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.cluster.seal.quorum_guard import QuorumWatch, WatchResult

GRACE_S = 10.0
START_S = 1000.0

steps = st.lists(
    st.tuples(
        st.floats(0.001, 25.0),  # time to the next observation
        st.floats(0.0, 1.0),  # where in that time the last contact is
        st.booleans(),  # whether there is any
        st.sampled_from(["look", "look", "answer", "open"]),
    ),
    min_size=1,
    max_size=60,
)


@settings(max_examples=examples(400), deadline=None)
@given(steps=steps)
def test_verdict_matches_contact_history(steps: list[tuple[float, float, bool, str]]) -> None:
    watch = QuorumWatch(grace_s=GRACE_S, start_s=START_S)
    now, contact, believed = START_S, START_S, False
    woke, woke_idle = None, False
    for elapsed, share, has_contact, action in steps:
        before, now = now, now + elapsed
        if has_contact:
            contact = max(contact, before + share * elapsed)
        fresh = now - (now - contact) > START_S and (now - contact) <= GRACE_S
        slept = now - before > GRACE_S or (not fresh and now - before > 0.8 * GRACE_S)
        if action == "open":
            watch.opened(now, now - contact)
            believed, woke, woke_idle = False, None, False
            if now - before <= 0.8 * GRACE_S:
                believed = fresh
                continue
        verdict = watch.observe(now, now - contact, is_answered=action == "answer")
        if not believed and (slept or woke_idle):
            believed = now - (now - contact) > max(START_S, before - GRACE_S)
            woke_idle = not believed
            if believed:
                assert verdict is WatchResult.WOKE
                woke = now
            else:
                assert verdict is (WatchResult.WOKE_IDLE if slept else WatchResult.HOLD)
        elif not believed:
            assert verdict is WatchResult.HOLD, "what was never seen cannot be lost"
            believed = fresh
        elif woke is not None and now > woke + GRACE_S:
            assert verdict is WatchResult.SLEPT
            believed, woke = False, None
        elif slept:
            assert verdict is WatchResult.WOKE
            woke = woke or now
        elif woke is not None and action != "answer":
            assert verdict is WatchResult.HOLD
        else:
            assert verdict is (WatchResult.HOLD if fresh else WatchResult.LOST)
            believed, woke = fresh, None


@settings(max_examples=examples(200), deadline=None)
@given(gaps=st.lists(st.floats(0.001, 0.99 * GRACE_S), min_size=1, max_size=80), ages=st.data())
def test_node_with_quorum_contact_is_never_sealed(gaps: list[float], ages: st.DataObject) -> None:
    watch, now = QuorumWatch(grace_s=GRACE_S, start_s=START_S), START_S + 2 * GRACE_S
    watch.observe(now, 0.0, alone=True)  # the lead time is not a pause
    for gap in gaps:
        now += gap
        assert watch.observe(now, ages.draw(st.floats(0.0, GRACE_S))) is WatchResult.HOLD


@settings(max_examples=examples(200), deadline=None)
@given(gaps=st.lists(st.floats(0.01, 25.0), min_size=1, max_size=80))
def test_a_node_that_never_had_a_quorum_is_never_sealed(gaps: list[float]) -> None:
    watch, now = QuorumWatch(grace_s=GRACE_S, start_s=START_S), START_S
    for gap in gaps:
        now += gap
        assert watch.observe(now, now - START_S) in (WatchResult.HOLD, WatchResult.WOKE_IDLE)
    assert not watch.armed


@settings(max_examples=examples(200), deadline=None)
@given(lead=st.floats(0.1, 500.0), gaps=st.lists(st.floats(0.001, 3.0), min_size=1, max_size=80))
def test_lost_contact_seals_once_at_first_check_after_grace_period(lead: float, gaps: list[float]) -> None:
    watch, contact = QuorumWatch(grace_s=GRACE_S, start_s=START_S), START_S + lead
    watch.observe(contact, 0.0, alone=True)  # the lead time is not a pause
    now, sealed = contact, False
    for gap in gaps:
        now += gap
        verdict = watch.observe(now, now - contact)
        due = now - contact > GRACE_S and not sealed
        assert verdict is (WatchResult.LOST if due else WatchResult.HOLD)
        sealed = sealed or due


@settings(max_examples=examples(200), deadline=None)
@given(slept=st.floats(GRACE_S + 0.001, 1e6), claimed=st.floats(0.0, 1.0))
def test_message_buffered_during_pause_does_not_prevent_seal(slept: float, claimed: float) -> None:
    watch = QuorumWatch(grace_s=GRACE_S, start_s=START_S)
    watch.observe(START_S + 1, 0.0)
    woke = START_S + 1 + slept
    assert watch.observe(woke, claimed) is WatchResult.WOKE
    assert watch.observe(woke + 0.6 * GRACE_S, claimed) is WatchResult.HOLD
    assert watch.observe(woke + 1.1 * GRACE_S, claimed) is WatchResult.SLEPT
