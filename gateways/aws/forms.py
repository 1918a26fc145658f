"""Parameter types that several operations share, with the limits that AWS documents."""

from typing import Annotated

import msgspec

from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error
from holdfast.gateways.aws.validation import too_long

VALUE_BYTES_MAX = 65_536

TAGS_MAX = 64
"""AWS allows 50. Tags are stored as custom metadata, of which Vault's API allows 64 keys."""

SecretId = Annotated[str, msgspec.Meta(min_length=1, max_length=2048)]
VersionId = Annotated[str, msgspec.Meta(min_length=32, max_length=64)]
Stage = Annotated[str, msgspec.Meta(min_length=1, max_length=256)]
Description = Annotated[str, msgspec.Meta(max_length=2048)]
KeyId = Annotated[str, msgspec.Meta(max_length=2048)]
PageSize = Annotated[int, msgspec.Meta(ge=1, le=100)]
NextToken = Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
TagKey = Annotated[str, msgspec.Meta(min_length=1, max_length=128)]


class Form(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The parameters of a request, or a nested object. Unknown parameters are ignored, unless misspelled."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"


class ById(Form, frozen=True, kw_only=True):
    """A request about one secret."""

    secret_id: SecretId


class Tag(Form, frozen=True, kw_only=True):
    """A tag of a secret."""

    key: TagKey
    value: Annotated[str, msgspec.Meta(max_length=256)] = ""


class Value(Form, frozen=True, kw_only=True):
    """The value and the id of a new version."""

    client_request_token: VersionId | None = None
    secret_string: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    secret_binary: Annotated[bytes, msgspec.Meta(min_length=1)] | None = None

    @property
    def has_value(self) -> bool:
        """Whether the request has a value. Raises InvalidArgument if it has both kinds."""
        if self.secret_string is not None and self.secret_binary is not None:
            raise aws_error(
                INVALID_PARAMETER,
                "You can't specify both a binary secret value and a string secret value in the same secret.",
            )
        return self.secret_string is not None or self.secret_binary is not None

    def checked(self) -> None:
        """Raise InvalidArgument if the value is too large."""
        size = len(self.secret_binary or (self.secret_string or "").encode())
        if size > VALUE_BYTES_MAX:
            raise too_long("secretBinary" if self.secret_binary else "secretString", VALUE_BYTES_MAX)


def reject_unsupported(**fields: object) -> None:
    """Raise InvalidArgument if one of these request members, named as in AWS, has a value."""
    for name, value in fields.items():
        if value:
            raise aws_error(INVALID_PARAMETER, f"{name} is not supported: omit it")


def tags_of(tags: tuple[Tag, ...]) -> dict[str, str]:
    """Return the tags by key. Raises InvalidArgument for duplicate keys and for the reserved prefix "aws:"."""
    by_key = {tag.key: tag.value for tag in tags}
    if len(by_key) != len(tags):
        raise aws_error(INVALID_PARAMETER, "Tags contains a duplicate key")
    if any(key.lower().startswith("aws:") for key in by_key):
        raise aws_error(INVALID_PARAMETER, 'tag keys must not begin with "aws:"')
    return by_key
