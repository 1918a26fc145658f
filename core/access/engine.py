"""`sys/access-analysis`: the API of access analysis, in every namespace.

All analyses use the compiled policies and `policy/evaluation.py`, as `why-denied` does. They yield to the event loop,
stop at a deadline and say what they skipped. Like a list, their reads are not validated.

Policy names repeat across namespaces, so an entry records its token's namespace (`auth.token_namespace`). That part of
a line is cached with the token.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any

from holdfast.common.hcl import TEXT_BYTES_MAX
from holdfast.core.access import draft_policy, review, token_access
from holdfast.core.access.evaluator import Services
from holdfast.core.access.path_access import analyze_path
from holdfast.core.access.review_searches import ReviewSearches
from holdfast.core.audit_search.parameters import TIMEOUT, period_fields
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.effects import with_effects
from holdfast.core.plugin.presentation import Format
from holdfast.core.tokens.batch import BATCH_CHARS_MAX
from holdfast.proto.errors import Overloaded
from holdfast.storage.transaction import Transaction

ANALYSES_MAX = 4
"""The number of analyses that a node runs at once."""

Analysis = Callable[[Services, HandlerContext, Transaction], Awaitable[dict[str, Any]]]

_LIMIT = Integer("Maximum number of items in each list of the response.", minimum=1, maximum=1000, default=100)

_PATH: Mapping[str, Field] = {
    "path": Text("Path or folder to check, such as secret/app/db. It may begin with child namespaces.", required=True),
    "operation": Text("Operation to check.", default="read", choices=tuple(Operation)),
    "person": Text("Name, email address or entity ID of the only person to check."),
    "limit": _LIMIT,
    "timeout": TIMEOUT,
}

_FOLDER: Mapping[str, Field] = {
    "path": Text("KV mount, folder or secret to review, such as secret/shop/prod.", required=True),
    "after": Text("Where the page begins. Send all fields of the previous page's next_page."),
    "limit": Integer(
        "Maximum number of secrets on the page.",
        minimum=1,
        maximum=review.PAGE_SECRETS_MAX,
        default=review.PAGE_SECRETS_MAX,
    ),
    **period_fields(review.DEFAULT_HOURS),
}

_TOKEN: Mapping[str, Field] = {
    "accessor": Text("Accessor of the token, or its hash from an audit entry.", secret=True),
    "token": Text("The token, or its hash, instead of the accessor.", bytes_max=BATCH_CHARS_MAX, secret=True),
    "limit": _LIMIT,
    **period_fields(token_access.DEFAULT_HOURS),
}

_POLICY: Mapping[str, Field] = {
    "name": Text("Name of the policy that the draft would replace.", required=True),
    "policy": Text(
        "Draft policy document. If empty, the policy's deletion is checked.",
        bytes_max=2 * TEXT_BYTES_MAX,
        value_format=Format.MULTILINE,
    ),
    "limit": _LIMIT,
    **period_fields(draft_policy.DEFAULT_HOURS),
}


class AccessAnalysisEngine:
    """Serves `sys/access-analysis`."""

    type = "access-analysis"
    help = "Evaluates policies for a path, a folder, a token, or recent requests."
    sole_routes = ("path", "token", "policy", "folder")

    def __init__(self, services: Services) -> None:
        self._services = services
        self._review = partial(review.review_folder, ReviewSearches(services.search))
        self._running = 0

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for `sys/access-analysis`."""
        return [SystemMount("sys/access-analysis/", self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths. They require sudo, because they reveal policies, identities, accessors and requests."""
        paths = (
            self._declare("path", analyze_path, "Find who can perform an operation on a path.", _PATH),
            self._declare("token", token_access.analyze_token, "Show what a token can reach and what it did.", _TOKEN),
            self._declare(
                "policy", draft_policy.analyze_draft, "Show how a draft policy would change recent requests.", _POLICY
            ),
            self._declare("folder", self._review, "Show who can read a folder's secrets, and who did.", _FOLDER),
        )
        return with_effects(paths, (review.SEARCH_AUDIT_LOG,))

    def _declare(self, pattern: str, analysis: Analysis, help_: str, fields: Mapping[str, Field]) -> PathSpec:
        operation = OperationSpec(partial(self._handle, analysis), help_, fields, reads=True, serialize=False)
        return PathSpec(pattern, {Operation.UPDATE: operation}, help_, sudo=True, tree=True)

    async def _handle(self, analysis: Analysis, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        if self._running >= ANALYSES_MAX:
            raise Overloaded(
                "too many access analyses are in progress on this node: retry shortly", retry_after_ms=1000
            )
        self._running += 1
        try:
            # Unchecked: on a busy cluster, some record changes during every long analysis.
            data = await view.unchecked(analysis(self._services, ctx, view))
        finally:
            self._running -= 1
        return Response(data=data, audit_as_one_hash=True)
