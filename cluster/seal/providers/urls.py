"""Validation of provider addresses."""

from urllib.parse import SplitResult, urlsplit


def check_https(text: str) -> None:
    """Raise ValueError unless `text` is exactly https://HOST[:PORT]."""
    _split(text, ("https",))


def check_endpoint(text: str) -> None:
    """Validate like `check_https`, but also allow plain HTTP."""
    _split(text, ("https", "http"))


def _split(text: str, schemes: tuple[str, ...]) -> SplitResult:
    wanted = f"must be {schemes[0]}://HOST[:PORT]"
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise ValueError(wanted) from None
    extras = (parts.path.strip("/"), parts.query, parts.fragment, parts.username, parts.password)
    if parts.scheme not in schemes or not parts.hostname or any(extras) or port == 0:
        raise ValueError(wanted)
    return parts
