"""Recognizes settings that are written without a value, as a template leaves them for an unset variable.

Most of them read as if they were omitted, which can remove a restriction. Vault's formats allow that, and running
installations depend on it, so they cause a warning instead of an error.
"""

from collections.abc import Iterator

from holdfast.common.blank_lists import is_blank_list

EMPTY_SETTING = "is empty or blank, as an unset variable leaves it: give it a value, or remove it"
"""The warning, which follows the setting's name."""


def is_empty_setting(value: object) -> bool:
    """Return whether a value is null, an empty string or a blank list. `[]` is deliberate, so it is not."""
    return value is None or value == "" or is_blank_list(value)


def find_empty_settings(value: object, name: str = "") -> Iterator[str]:
    """Yield the name of each empty setting in a document, such as `api.listeners[0].socket_mode`."""
    if is_empty_setting(value):
        yield name
    elif isinstance(value, dict):
        for key, member in value.items():
            yield from find_empty_settings(member, f"{name}.{key}" if name else str(key))
    elif isinstance(value, list):
        for index, entry in enumerate(value):
            if isinstance(entry, dict):
                yield from find_empty_settings(entry, f"{name}[{index}]")
