"""The part of a mount's storage that each replicating cluster has for itself."""

from holdfast.core.plugin.internal.context import StorageView


def local_storage(view: StorageView) -> StorageView:
    """Return the mount's storage that stays in this cluster and its DR secondaries.

    Its writes commit with those of `view`, and it is deleted with the mount. A local mount has no other storage, so the
    result is then `view` itself, as it is for a view in a test.
    """
    local = getattr(view, "local", None)
    return view if local is None else local()
