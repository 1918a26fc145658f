"""A base class for structs that hold secrets. Their repr, as in a log or a traceback, shows only the class name."""

import msgspec


class Redacted(msgspec.Struct, frozen=True):
    """Use in place of `msgspec.Struct` for a struct that holds a secret."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"
