"""What the request path of one process counts and times. Recording must be cheap; `server/telemetry/` exports it."""

import re
from collections import defaultdict
from math import floor, log2

from holdfast.core.request import Response
from holdfast.storage.cache import CacheCounts

BUCKETS_PER_DOUBLING = 4
"""A duration differs from the middle of its bucket by less than 10%."""

_SHORTEST_S = 1e-6

_LOGIN = re.compile(r"/(?:login|oidc/callback)(?:/|$)")
"""Logins are recognized by their path, because a node that forwards a request does not route it.

A rejected path can have any length, so the search must take linear time."""


class Timer:
    """Counts durations in logarithmic buckets. Unlike quantiles, those of several processes can be added up."""

    __slots__ = ("buckets", "total_s")

    def __init__(self) -> None:
        self.buckets: defaultdict[int, int] = defaultdict(int)
        self.total_s = 0.0

    def observe(self, seconds: float, count: int = 1) -> None:
        """Record `count` operations that each took this long."""
        self.buckets[floor(log2(max(seconds, _SHORTEST_S)) * BUCKETS_PER_DOUBLING)] += count
        self.total_s += seconds * count


def middle_of_bucket_s(bucket: int) -> float:
    """Return the duration that represents a bucket of a `Timer`."""
    return float(2 ** ((bucket + 0.5) / BUCKETS_PER_DOUBLING))


class Measurements:
    """The timers and counters of one process. A request counts only in the process that received it from its client."""

    def __init__(self) -> None:
        self.requests = Timer()
        """All but logins and node operations."""
        self.logins = Timer()
        self.token_creations = Timer()
        """The requests that returned a new token. It is stored in the request's batch, so it has no time of its own."""
        self.audit_requests = Timer()
        self.audit_responses = Timer()
        self.audit_request_failures = 0
        self.audit_response_failures = 0
        self.cache = CacheCounts()

    def request_done(self, path: str, response: Response | None, seconds: float) -> None:
        """Record a request, whatever its outcome. response: None if it failed."""
        is_login = "auth/" in path and _LOGIN.search(f"/{path}".partition("/auth/")[2])
        (self.logins if is_login else self.requests).observe(seconds)
        if response is None or "auth/token/renew" in path:
            return
        if response.wrap_info or (response.auth and response.auth.get("client_token")):
            self.token_creations.observe(seconds)

    def audit_done(self, *, requests: int, responses: int, seconds: float, is_stored: bool) -> None:
        """Record a delivery of request and response entries. is_stored: whether any device stored them."""
        if requests:
            self.audit_requests.observe(seconds, requests)
        if responses:
            self.audit_responses.observe(seconds, responses)
        if not is_stored:
            self.audit_request_failures += requests
            self.audit_response_failures += responses
