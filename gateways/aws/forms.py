"""Forms of members that several operations have, with the limits that AWS documents."""

from __future__ import annotations

from typing import Annotated

import msgspec

from holdfast.gateways.aws.refusals import INVALID_PARAMETER, refused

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
    """A request's members, or a part of them. Others are left out, as AWS does."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"


class ById(Form, frozen=True, kw_only=True):
    """A request about one secret."""

    secret_id: SecretId


class Tag(Form, frozen=True, kw_only=True):
    """A name and a value."""

    key: TagKey
    value: Annotated[str, msgspec.Meta(max_length=256)] = ""


class Value(Form, frozen=True, kw_only=True):
    """What a version holds, and the id that it gets."""

    client_request_token: VersionId | None = None
    secret_string: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    secret_binary: Annotated[bytes, msgspec.Meta(min_length=1)] | None = None

    @property
    def given(self) -> bool:
        """Whether there is one. Refuses two."""
        if self.secret_string is not None and self.secret_binary is not None:
            raise refused(INVALID_PARAMETER, "SecretString and SecretBinary are sent both: send one of them")
        return self.secret_string is not None or self.secret_binary is not None

    def checked(self) -> None:
        """Refuse one that is too large."""
        size = len(self.secret_binary or (self.secret_string or "").encode())
        if size > VALUE_BYTES_MAX:
            raise refused(INVALID_PARAMETER, f"the value has {size} bytes: at most {VALUE_BYTES_MAX} are allowed")


def tags_of(tags: tuple[Tag, ...]) -> dict[str, str]:
    """Tags by name. Refuses names that AWS keeps to itself, and the same one twice."""
    found = {tag.key: tag.value for tag in tags}
    if len(found) != len(tags):
        raise refused(INVALID_PARAMETER, "a tag's key is given twice")
    if any(key.lower().startswith("aws:") for key in found):
        raise refused(INVALID_PARAMETER, 'the keys of tags do not begin with "aws:"')
    return found
