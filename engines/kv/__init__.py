"""Versioned secrets with the semantics of Vault's KV version 2."""

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holdfast.engines.kv.engine import KvEngine

__all__ = ["KvEngine"]


def __getattr__(name: str) -> object:
    # Import lazily: code that only reads a configuration does not need the engine.
    if name in __all__:
        return getattr(importlib.import_module("holdfast.engines.kv.engine"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
