"""What a client needs to build a form for a path. OpenAPI publishes it, and it never changes what a request does."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self


class Format(enum.StrEnum):
    """How a value is entered and shown, where its JSON type does not say."""

    NAMES = "names"
    """A list whose items contain no commas, so commas and line breaks both separate them."""
    LINES = "lines"
    """A list whose items may contain commas."""
    MULTILINE = "multiline"
    """Text with line breaks, such as PEM, or a list of such texts."""
    SQL = "sql"
    """A list of database statements, each of which may span lines."""
    DURATION = "duration"
    TIME = "time"
    """A time in RFC 3339 format."""
    UNIX_TIME = "unix-time"


@dataclass(frozen=True)
class Reference:
    """The objects that a value names. A form offers them and warns about other names, which the API may accept."""

    noun: str
    path: str
    """The path that lists the objects, relative to the mount. With a leading "/", relative to the namespace."""
    name_field: str = ""
    """If the list's keys are IDs: the field of `key_info` that has an object's name."""
    accepts_name: bool = False
    """Whether that name can be used instead of the ID."""
    value_field: str = ""
    """If the path is read instead of listed, and returns objects by name: their field that has the value."""
    built_in: tuple[str, ...] = ()
    """Values that are valid although the list may lack them."""
    globs: bool = False
    """Whether a value with "*" is a pattern."""
    caseless: bool = False

    def describe(self) -> dict[str, Any]:
        """Return the value of `x-holdfast-reference`."""
        attributes = {**vars(self), "built_in": list(self.built_in)}
        return {name: value for name, value in attributes.items() if value}


POLICY = Reference("policy", "/sys/policies/acl", caseless=True)
POLICY_GLOB = Reference("policy", "/sys/policies/acl", caseless=True, globs=True)
PASSWORD_POLICY = Reference("password policy", "/sys/policies/password")
AUTH_ACCESSOR = Reference("auth method", "/sys/auth", value_field="accessor")
ENTITY_ID = Reference("entity", "/identity/entity/id", name_field="name")
GROUP_ID = Reference("group", "/identity/group/id", name_field="name")
MFA_METHOD = Reference("MFA method", "/identity/mfa/method", name_field="name", accepts_name=True)
LOGIN_ROLE = Reference("role", "role", caseless=True)


class Capture(str):
    """The help of a path capture, with the values that it takes. `PathSpec.captures` also accepts a plain string."""

    __slots__ = ("choices", "refers_to")

    refers_to: Reference | None
    choices: tuple[str, ...]

    def __new__(cls, text: str, refers_to: Reference | None = None, *, choices: tuple[str, ...] = ()) -> Self:
        capture = super().__new__(cls, text)
        capture.refers_to, capture.choices = refers_to, choices
        return capture


@dataclass(frozen=True, kw_only=True)
class Presentation:
    """How a client offers an operation. `creates` and `edits` apply to the write of a path that can also be read."""

    creates: bool = True
    edits: bool = True
    """False if the write fails for an existing object, ignores it, or replaces its keys."""
    id_field: str = ""
    """For a write to a list's path that creates an item: the response field with the generated ID."""
    primary: bool = False
    """Whether it is among the first actions that are offered for an object."""
    response_formats: Mapping[str, Format] = field(default_factory=dict, hash=False)


CREATES_ONLY = Presentation(edits=False)
EDITS_ONLY = Presentation(creates=False)
STORES_NOTHING = Presentation(creates=False, edits=False)
PRIMARY = Presentation(primary=True)
