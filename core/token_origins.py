"""What a token keeps of its origin: the login that it descends from, and the access of its creators.

Work that acts for a caller later, such as a rotation or a subscription, stores the same (`plugin/requester.py`).
"""

import msgspec


class LoginAlias(msgspec.Struct, frozen=True, array_like=True):
    """The entity alias of a login, as that login described it (`identity/login_metadata.py`)."""

    accessor: str
    """The accessor of the auth method."""
    metadata: dict[str, str] | None = None
    """None in the login's own token, if that token's metadata is the same."""

    def __hash__(self) -> int:
        """Let a `Requester` be a cache key."""
        return hash((self.accessor, frozenset((self.metadata or {}).items())))

    def __repr__(self) -> str:
        return "<LoginAlias>"


class Ceiling(msgspec.Struct, frozen=True, array_like=True):
    """The access of a token's creator, which the token cannot exceed (`tokens/ceilings.py`)."""

    policies: tuple[str, ...]
    entity_id: str = ""
    """The creator's entity if the token lacks it. It only fills templates: its policies are among `policies`."""
    login_alias: LoginAlias | None = None
    """The creator's login, if `entity_id` is set."""

    def __repr__(self) -> str:
        return f"<Ceiling policies={len(self.policies)}>"
