"""The optional client-side cache of KV secrets."""

from holdfast.client.cache.kv import ENTRIES_MAX, AsyncCachedKv, CachedKv, Counts

__all__ = ["ENTRIES_MAX", "AsyncCachedKv", "CachedKv", "Counts"]
