"""Patterns in which only `*` is a wildcard, as in Vault's token roles and event types."""


def matches_glob(text: str, pattern: str) -> bool:
    """Return whether the whole text matches. `*` stands for any characters, including "/"."""
    first, *parts = pattern.split("*")
    if not parts:
        return text == pattern
    last = parts.pop()
    position = len(first)
    end = len(text) - len(last)
    if position > end or not text.startswith(first) or not text.endswith(last):
        return False
    for part in parts:
        position = text.find(part, position, end)
        if position < 0:
            return False
        position += len(part)
    return True
