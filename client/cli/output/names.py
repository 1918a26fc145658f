"""Shows a caller's readable name beside its stable identifier."""


def added_name(identifier: str, name: str | None) -> str:
    """Return the readable name, or "" if the identifier already says it, as "userpass-ann" does."""
    return "" if not name or identifier == name or identifier.endswith(f"-{name}") else name


def with_name(identifier: str, name: str | None) -> str:
    """Return the identifier, followed by the readable name if that adds something."""
    return f"{identifier} ({name})" if added_name(identifier, name) else identifier
