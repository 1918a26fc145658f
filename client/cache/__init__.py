"""The optional client-side cache of KV secrets."""

from holdfast.client.cache.kv import AsyncCachedKv, CachedKv

__all__ = ["AsyncCachedKv", "CachedKv"]
