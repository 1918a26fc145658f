"""Imports gRPC and protobuf without the parts that a blocking client never uses.

They would take a fifth of the time of `holdfast kv get`. Each is still imported if anything uses it, so another version
of the libraries is at worst slower. The Python client does not do this, because its process belongs to the application.
"""

import importlib
import sys
from types import ModuleType
from typing import Any

_NEEDED = ("grpc", "google.protobuf.internal.builder")
_DEFERRED = ("asyncio", "grpc.aio", "google.protobuf.internal.python_message")


class _DeferredModule(ModuleType):
    """A placeholder for a module, which imports it when one of its attributes is used."""

    def __getattr__(self, name: str) -> Any:
        self.withdraw()
        return getattr(importlib.import_module(self.__name__), name)

    def withdraw(self) -> None:
        """Let later imports find the real module."""
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]


def import_grpc() -> None:
    """Import the libraries, unless that has happened. Only they keep references to the deferred modules."""
    if "grpc" in sys.modules:
        return
    deferred = {name: _DeferredModule(name) for name in _DEFERRED if name not in sys.modules}
    sys.modules.update(deferred)
    try:
        for name in _NEEDED:
            importlib.import_module(name)
    finally:
        for module in deferred.values():
            module.withdraw()
