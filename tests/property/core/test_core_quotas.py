"""Token buckets against a reference model, and quota selection against a linear scan."""

from fractions import Fraction

from hypothesis import given
from hypothesis import strategies as st

from holdfast.core.quotas.rules import RateLimit, Rules
from holdfast.core.quotas.token_buckets import SHARED_MAX, Buckets, Limit

TICK = Fraction(1, 8)

limits = st.tuples(st.integers(1, 8), st.integers(1, 4), st.sampled_from([0, 3])).map(lambda it: Limit(*map(float, it)))


class NaiveBucket:
    """Exact, and recomputed from the whole history."""

    def __init__(self, limit: Limit) -> None:
        self.limit = limit
        self.level = Fraction(int(limit.rate))
        self.at = Fraction(0)
        self.blocked_until = Fraction(0)

    def take(self, now: Fraction) -> bool:
        gained = (now - self.at) * Fraction(int(self.limit.rate)) / Fraction(int(self.limit.interval_s))
        self.level, self.at = min(Fraction(int(self.limit.rate)), self.level + gained), now
        if now < self.blocked_until:
            return False
        if self.level < 1:
            self.blocked_until = now + Fraction(int(self.limit.block_s))
            return False
        self.level -= 1
        return True


@given(limits, st.lists(st.tuples(st.integers(0, 3), st.integers(0, 20)), max_size=80))
def test_token_bucket_and_retry_delay_match_model(limit: Limit, steps: list[tuple[int, int]]) -> None:
    buckets, models, now = Buckets(), {}, Fraction(100)
    for client, ticks in steps:
        now += ticks * TICK
        model = models.setdefault(client, NaiveBucket(limit))
        if model.at == 0:
            model.at = now
        refused = buckets.take([(client, limit)], float(now))
        assert (refused is None) == model.take(now)
        if refused is not None:
            assert refused.wait_s > 0
            twin = Buckets()
            twin._kept.update({key: _copied(bucket) for key, bucket in buckets._kept.items()})
            assert twin.take([(client, limit)], float(now) + refused.wait_s + 1e-6) is None


def _copied(bucket):
    made = object.__new__(type(bucket))
    for name in bucket.__slots__:
        setattr(made, name, getattr(bucket, name))
    return made


@given(st.lists(st.lists(st.sampled_from("abc"), min_size=1, max_size=3, unique=True), max_size=60))
def test_request_consumes_from_all_buckets_or_none(requests: list[list[str]]) -> None:
    given_out = {"a": 3.0, "b": 5.0, "c": 8.0}
    buckets, left = Buckets(), dict(given_out)
    for keys in requests:
        asked = [(key, Limit(given_out[key], 1e9)) for key in keys]
        fits = all(left[key] >= 1 for key in keys)
        refused = buckets.take(asked, 1.0)
        assert (refused is None) == fits
        if refused is None:
            for key in keys:
                left[key] -= 1
        else:
            assert left[keys[refused.place]] < 1


@given(st.integers(1, 30), st.integers(0, 400), st.integers(1, 3))
def test_rate_limiter_memory_is_bounded_and_limit_holds_with_many_clients(kept: int, strangers: int, rate: int) -> None:
    buckets = Buckets(kept)
    limit = Limit(float(rate), 60.0)
    let_in = sum(buckets.take([("victim", limit)], 1.0) is None for _ in range(rate + 2))
    assert let_in == rate
    for stranger in range(strangers):
        buckets.take([(stranger, limit)], 1.0)
        assert len(buckets) <= kept + SHARED_MAX
    assert buckets.take([("victim", limit)], 1.0) is not None
    assert buckets.take([("victim", limit)], 62.0) is None


def test_overflow_clients_share_a_bucket_and_recover() -> None:
    buckets, limit = Buckets(1), Limit(1.0, 10.0)
    assert buckets.take([("first", limit)], 0.0) is None
    let_in = sum(buckets.take([(stranger, limit)], 0.0) is None for stranger in range(100_000))
    assert 0 < let_in <= 1024
    assert sum(buckets.take([(stranger, limit)], 0.0) is None for stranger in range(100_000)) == 0
    assert buckets.take([("another", limit)], 30.0) is None


segments = st.lists(st.sampled_from(["a", "ab", "b"]), max_size=4).map("/".join)
patterns = st.tuples(segments, st.sampled_from(["", "/", "*", "/*"])).map("".join).map(lambda text: text.lstrip("/"))
rules_ = st.lists(st.tuples(patterns, st.sampled_from(["", "", "r", "s"])), max_size=12)


def naive(rules: dict[str, RateLimit], path: str, role: str) -> str | None:
    """Scan every quota, following the description in `rules.py`."""

    def matches(rule: RateLimit) -> bool:
        if rule.role and rule.role != role:
            return False
        if rule.path.endswith("*"):
            return (path + "/").startswith(rule.path[:-1])
        whole = rule.path.rstrip("/")
        return not whole or path == whole or path.startswith(whole + "/")

    def rank(name: str) -> tuple[bool, int, bool, int]:
        rule = rules[name]
        literal = rule.path.removesuffix("*")
        return bool(rule.role), len(literal.rstrip("/")), not rule.path.endswith("*"), len(literal)

    return max((name for name, rule in rules.items() if matches(rule)), key=rank, default=None)


@given(rules_, segments, st.sampled_from(["", "r", "s", "t"]))
def test_the_most_specific_quota_decides(rules: list[tuple[str, str]], path: str, role: str) -> None:
    made: dict[str, RateLimit] = {}
    seen = set()
    for number, (pattern, of_role) in enumerate(rules):
        if (pattern.removesuffix("/"), of_role) not in seen:
            seen.add((pattern.removesuffix("/"), of_role))
            made[str(number)] = RateLimit(path=pattern, role=of_role, rate=1.0)
    found = Rules(made.items()).deciding(path, role)
    assert (None if found is None else found[0]) == naive(made, path, role)
