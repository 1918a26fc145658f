"""Recognizes misspelled names."""


def is_near_miss(name: str, known: str, edits_max: int = 2) -> bool:
    """Return whether at most `edits_max` inserted, deleted or replaced characters turn one name into the other."""
    if abs(len(name) - len(known)) > edits_max:
        return False
    for index, (written, expected) in enumerate(zip(name, known, strict=False)):
        if written != expected:
            return edits_max > 0 and any(
                is_near_miss(name[index + in_name :], known[index + in_known :], edits_max - 1)
                for in_name, in_known in ((1, 0), (0, 1), (1, 1))
            )
    return True
