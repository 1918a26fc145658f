"""The doubtful spellings: those that can be deliberate, but that an empty variable also produces. Pure.

`find_doubt` decides all of them. docs/reference/strict-requests.md has a row for each.
"""

import enum
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from holdfast.core.mounts.router import MatchedPath
from holdfast.core.request import Operation, Request

_WRITES = frozenset(operation for operation in Operation if operation.writes)

_ACCESS_KEY = ("auth/token", "access-key")
_PATHS_FILTER = ("sys", "replication/performance/primary/paths-filter/{id}")
_SUBSCRIPTION = ("sys", "notifications/subscriptions/{name}")
_HAS_DOUBTFUL_PARAMETERS = re.compile(r"/(?:access-key|paths-filter/[^/]+|subscriptions/[^/]+)$")
"""Matches every request path that can lead to one of the three routes above."""

_TOKEN_CREATIONS = frozenset(
    ("auth/token", pattern) for pattern in ("create", "create-orphan", "create/{role}", "access-key/{role}")
)
_NAMESPACE = ("sys", "namespaces/{path...}")
_PREFIX_REVOCATIONS = frozenset(
    ("sys", f"{base}revoke-{kind}/{{prefix...}}") for base in ("", "leases/") for kind in ("prefix", "force")
)


class Spelling(enum.StrEnum):
    """The kinds of doubtful spelling, as they are named in the log, the metric and an error's details."""

    FINAL_SLASH = "final_slash"
    PREFIX_SLASH = "prefix_slash"
    INHERITING_ACCESS_KEY = "inheriting_access_key"
    EMPTY_POLICIES = "empty_policies"
    EMPTY_PATHS_FILTER = "empty_paths_filter"
    EMPTY_NOTIFICATION_FILTER = "empty_notification_filter"
    EMPTY_AWS_FILTER = "empty_aws_filter"


class Doubt(NamedTuple):
    """A request's doubtful spelling. Its texts contain nothing that the client sent."""

    spelling: Spelling
    field: str
    problem: str
    advice: str
    """The unambiguous spelling."""
    is_rejectable: bool = True

    @property
    def text(self) -> str:
        """The problem and the advice."""
        return f"{self.problem}: {self.advice}"


def may_be_doubtful(request: Request) -> bool:
    """Return False if `find_doubt` finds nothing, wherever the request leads. This is cheap."""
    if request.operation not in _WRITES:
        return request.has_empty_filter
    if request.has_final_slash or request.data.get("policies") == "":
        return True
    return _HAS_DOUBTFUL_PARAMETERS.search(request.path) is not None


def find_doubt(
    request: Request, found: MatchedPath, data: Mapping[str, Any], narrower: MatchedPath | None
) -> Doubt | None:
    """Return the doubtful spelling of a request, if it has one.

    data: its parsed parameters.
    narrower: the route that has one more segment, and captures it, if there is such a route.
    """
    if request.has_empty_filter:
        problem = "a filter has an empty value, which can select every secret"
        return Doubt(Spelling.EMPTY_AWS_FILTER, "Filters", problem, "remove the value, or omit the filter")
    endpoint = found.endpoint
    if request.has_final_slash:
        # Holdfast's own clients use gRPC, and nothing may stop their revocations.
        is_rejectable = request.vault_api or "revoke" not in endpoint.pattern
        if endpoint in _PREFIX_REVOCATIONS:
            problem = "the prefix ends in a slash, which selects everything in that folder"
            advice = "add the missing name, or remove the slash to revoke the whole folder"
            return Doubt(Spelling.PREFIX_SLASH, "path", problem, advice, is_rejectable)
        if endpoint == _NAMESPACE and request.operation is Operation.DELETE:
            problem = "the path ends in a slash, which deletes that namespace and not one of its children"
            return Doubt(Spelling.FINAL_SLASH, "path", problem, "add the child's name, or remove the slash")
        if narrower is not None:
            problem = f"the path ends in a slash, which selects {endpoint.pattern} and not {narrower.endpoint.pattern}"
            advice = "add the missing segment, or remove the slash"
            return Doubt(Spelling.FINAL_SLASH, "path", problem, advice, is_rejectable)
    if request.operation is Operation.DELETE:
        return None
    if endpoint == _ACCESS_KEY and not data["policies"]:
        problem = "an access key without a role or policies inherits all policies of the caller"
        advice = "name them in policies, or write to access-key/ROLE"
        return Doubt(Spelling.INHERITING_ACCESS_KEY, "policies", problem, advice)
    if endpoint in _TOKEN_CREATIONS and request.data.get("policies") == "":
        problem = "with an empty string as its policies, a token inherits all policies of the caller or the role"
        return Doubt(Spelling.EMPTY_POLICIES, "policies", problem, "name them, or omit the parameter")
    if endpoint == _PATHS_FILTER and data["mode"] == "deny" and not any(data["paths"]):
        problem = "a deny filter without paths replicates every mount to the secondary"
        advice = "name the paths, or delete the filter"
        return Doubt(Spelling.EMPTY_PATHS_FILTER, "paths", problem, advice)
    if endpoint == _SUBSCRIPTION:
        for name in ("paths", "types"):
            if data[name] is not None and not any(data[name]):
                problem = f"an empty filter selects all {name}"
                return Doubt(Spelling.EMPTY_NOTIFICATION_FILTER, name, problem, "name them, or write * for all")
    return None
