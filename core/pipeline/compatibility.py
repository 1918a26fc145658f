"""The decisions of the request path that exist only for clusters with members of earlier releases."""

from __future__ import annotations

from holdfast.core.pipeline.role import Primary
from holdfast.core.request import Request
from holdfast.storage.feature_level import FeatureLevel


def can_retry_under_own_id(request: Request, primary: Primary | None) -> bool:
    """Return False for a login or a wrapped response on a performance secondary that may contain 0.2.0 nodes.

    Such a write may be committed in two parts, and a leader that runs 0.2.0 would respond to the retry without
    committing the second part. Remove this with feature level 1.
    """
    if primary is None or primary.resumes_writes:
        return True
    return not (request.wrap_ttl_s or not request.token or "auth/" in request.path)


def leader_sends_deferred_writes(level: FeatureLevel) -> bool:
    """Return whether every possible leader sends deferred writes to the primary. Remove this with feature level 1."""
    return level >= FeatureLevel.V0_3


def leader_accepts_unique_names(level: FeatureLevel) -> bool:
    """Return whether every possible leader decodes `Request.unique_name`. Remove this with feature level 2."""
    return level >= FeatureLevel.V0_4


def leader_accepts_batches(level: FeatureLevel) -> bool:
    """Return whether every possible leader accepts the batches of followers. Remove this with feature level 2."""
    return level >= FeatureLevel.V0_4
