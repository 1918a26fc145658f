"""These checks name no object, so they have their own test."""

OBJECTS: dict[str, dict[str, object]] = {}
AFFECTED: dict[str, list[str]] = {"doubtful requests": [], "strict requests": []}
