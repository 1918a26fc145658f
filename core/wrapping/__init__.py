"""Response wrapping: a response is stored under a single-use wrapping token. See `store.py`."""

from holdfast.core.wrapping.store import WRAP_TTL_S_MAX, wrap, wrapping_prefix

__all__ = ["WRAP_TTL_S_MAX", "wrap", "wrapping_prefix"]
