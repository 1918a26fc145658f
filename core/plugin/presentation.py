"""What a client needs to build a form for a path. OpenAPI publishes it, and it never changes what a request does."""

import enum
from dataclasses import dataclass
from typing import Any, Self

from holdfast.core.plugin.internal.labels import label_of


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

    __slots__ = ("choices", "label", "refers_to")

    refers_to: Reference | None
    choices: tuple[str, ...]
    label: str

    def __new__(
        cls, text: str, refers_to: Reference | None = None, *, choices: tuple[str, ...] = (), label: str = ""
    ) -> Self:
        capture = super().__new__(cls, text)
        capture.refers_to, capture.choices, capture.label = refers_to, choices, label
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
    confirm: bool = True
    """Whether to ask before a write. Clear it only if the write cannot remove, replace or invalidate anything."""
    has_form: bool = True
    """False if the request needs its own client, because it is signed, binary or streamed."""
    vault_resets: tuple[str, ...] = ()
    """The parameters that a partial update resets on Vault's API if it omits them, so that a form sends them again."""


CREATES_ONLY = Presentation(edits=False)
EDITS_ONLY = Presentation(creates=False)
STORES_NOTHING = Presentation(creates=False, edits=False)
PRIMARY = Presentation(primary=True)
UNCONFIRMED = Presentation(confirm=False)
NO_FORM = Presentation(has_form=False)


@dataclass(frozen=True)
class ResponseField:
    """A field of an engine's responses. The last three attributes are those of a parameter."""

    name: str
    public: bool = False
    """Whether it is shown unmasked. It must then have no secret in any of the engine's responses."""
    label: str = ""
    value_format: Format | None = None
    refers_to: Reference | None = None

    def describe(self) -> dict[str, Any]:
        """Return its entry in `x-holdfast-response-fields`."""
        schema = {
            "title": self.label or label_of(self.name),
            "x-holdfast-public": self.public,
            "x-holdfast-format": self.value_format and self.value_format.value,
            "x-holdfast-reference": self.refers_to and self.refers_to.describe(),
        }
        return {name: value for name, value in schema.items() if value}


def unmasked(
    names: str, value_format: Format | None = None, *, label: str = "", refers_to: Reference | None = None
) -> tuple[ResponseField, ...]:
    """Declare response fields that are never secret. names: separated by spaces."""
    return tuple(ResponseField(name, True, label, value_format, refers_to) for name in names.split())


def masked(names: str, *, label: str = "") -> tuple[ResponseField, ...]:
    """Declare response fields that may be secret. names: separated by spaces."""
    return tuple(ResponseField(name, label=label) for name in names.split())


ROTATION_FIELDS = (
    *unmasked("last_vault_rotation", Format.TIME, label="Last rotation"),
    *unmasked("next_vault_rotation", Format.TIME, label="Next rotation"),
    *unmasked("rotation_schedule"),
    *unmasked("rotation_period rotation_window", Format.DURATION),
)


@dataclass(frozen=True, kw_only=True)
class EnginePresentation:
    """An engine's optional `presentation` attribute."""

    response_fields: tuple[ResponseField, ...] = ()
    """In display order. A stored object's parameters need no entry. A client masks any other undeclared field."""
    main_list: str = ""
    """The path of the list that the mount's page opens with."""
    hidden_lists: tuple[str, ...] = ()
    """The paths of the lists that the page omits, because their objects are shown elsewhere."""


def presentation_of(engine: object) -> EnginePresentation:
    """Return an engine's declaration. An older plug-in may use the attribute for something else."""
    declared = getattr(engine, "presentation", None)
    return declared if isinstance(declared, EnginePresentation) else EnginePresentation()
