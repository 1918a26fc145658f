"""The index of the secrets whose current version has an expiry or a scheduled deletion, or that are near a limit."""

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.candidate_index import CandidateIndex
from holdfast.engines.kv.capacity import is_near_limit
from holdfast.engines.kv.secret import Secret

DEADLINES = CandidateIndex(folder="ends", state_path="ends-state")


def has_deadline(secret: Secret | None) -> bool:
    """Return whether the secret or its current version has an end that the report could show."""
    if secret is None or secret.deleted is not None:
        return False
    if is_near_limit(secret):
        return True
    version = secret.version(0)
    if version is None or version.destroyed:
        return False
    if version.deletion is None:
        return version.attributes.expires is not None
    return secret.changed is None or secret.changed < version.deletion  # otherwise it is already deleted


async def index_deadline(view: StorageView, path: str, before: Secret | None, after: Secret | None) -> None:
    """Update the index for a change of metadata. Without a deadline on either side, nothing is read or written."""
    is_candidate = has_deadline(after)
    if is_candidate or has_deadline(before):
        await DEADLINES.update(view, path, is_candidate=is_candidate)
