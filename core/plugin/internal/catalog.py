"""A plug-in's catalog entry."""

from dataclasses import dataclass

from holdfast.core.plugin.internal.contract import Engine


@dataclass(frozen=True)
class Plugin:
    """A plug-in that is available on a node.

    origin: the "module:attribute" from the configuration; empty for a built-in plug-in.
    version: its module's `__version__`, if any.
    """

    engine: Engine
    origin: str = ""
    version: str = ""

    @property
    def type(self) -> str:
        """The type name with which the plug-in is enabled."""
        return self.engine.type

    @property
    def kind(self) -> str:
        """The kind of plug-in: "secret" (the default) or "auth"."""
        return str(getattr(self.engine, "kind", "secret"))

    @property
    def builtin(self) -> bool:
        """Whether the plug-in is built in."""
        return not self.origin
