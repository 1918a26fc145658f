"""The keys of `Login.known` under which a token keeps its holder's credential. The value ends with the token."""

ACCESS_TOKEN = ":access_token"  # noqa: S105
PASSWORD = ":password"  # noqa: S105

KEYS = frozenset((ACCESS_TOKEN, PASSWORD))
