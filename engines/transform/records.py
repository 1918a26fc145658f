"""The storage layout of a transform mount.

alphabet/<name>          a set of characters (`Alphabet`)
template/<name>          which parts of a value are transformed (`Template`)
transformation/<name>    how values are encoded (`Transformation`)
key/<name>               a transformation's key (`Key`)
history/<name>           the encodings that an FPE key had before (`History`)
role/<name>              the transformations that a client may use (`Role`)
token/<name>/<hash>      a token's encrypted value (`tokens.py`)
value/<name>/<hash>/<token hash>   the index from a value to its tokens
gone/<name>              exists while the tokens of a deleted transformation are being removed
due/...                  the index of token expiration times
"""

from collections.abc import Mapping
from datetime import datetime
from string import ascii_lowercase, ascii_uppercase, digits
from typing import NamedTuple

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.records import find
from holdfast.proto.errors import InvalidArgument

FPE, MASKING, TOKENIZATION = "fpe", "masking", "tokenization"
KINDS = (FPE, MASKING, TOKENIZATION)

SUPPLIED, GENERATED, INTERNAL = "supplied", "generated", "internal"


class Alphabet(msgspec.Struct, frozen=True, kw_only=True):
    """An ordered set of distinct characters."""

    format: int = 1
    alphabet: str


class Template(msgspec.Struct, frozen=True, kw_only=True):
    """A transform template: a pattern whose capture groups select the parts of a value to encode."""

    format: int = 1
    type: str = "regex"
    pattern: str
    alphabet: str = "builtin/numeric"
    encode_format: str = ""
    decode_formats: dict[str, str] = {}


class Transformation(msgspec.Struct, frozen=True, kw_only=True):
    """A transformation: how values are encrypted, masked or tokenized. `max_ttl` is in seconds."""

    format: int = 1
    type: str
    template: str = ""
    tweak_source: str = SUPPLIED
    masking_character: str = "*"
    allowed_roles: tuple[str, ...] = ()
    deletion_allowed: bool = False
    mapping_mode: str = "default"
    convergent: bool = False
    max_ttl: int = 0
    created: datetime | msgspec.UnsetType = msgspec.UNSET
    """Tells keys with one name apart after a failover."""
    decode_only: bool | msgspec.UnsetType = msgspec.UNSET


class Key(msgspec.Struct, frozen=True, kw_only=True):
    """A transformation's key. `tweak` is used if the tweak source is internal."""

    format: int = 1
    secret: bytes
    tweak: bytes

    def __repr__(self) -> str:
        return "<Key>"


class Encoding(NamedTuple):
    """What decoding depends on, besides the key and the tweak."""

    pattern: str
    alphabet: str
    """Its characters."""


class History(msgspec.Struct, frozen=True, kw_only=True):
    """The encodings that were replaced or deleted, in the order of their first use."""

    format: int = 1
    key_hash: bytes
    """Identifies the key, because old data can have this record of a deleted transformation."""
    encodings: tuple[Encoding, ...]


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """The names of the transformations that a role may use."""

    format: int = 1
    transformations: tuple[str, ...] = ()


ALPHABETS: Mapping[str, Alphabet] = {
    f"builtin/{name}": Alphabet(alphabet=characters)
    for name, characters in (
        ("numeric", digits),
        ("alphalower", ascii_lowercase),
        ("alphaupper", ascii_uppercase),
        ("alphanumericlower", digits + ascii_lowercase),
        ("alphanumericupper", digits + ascii_uppercase),
        ("alphanumeric", digits + ascii_uppercase + ascii_lowercase),
    )
}
TEMPLATES: Mapping[str, Template] = {
    "builtin/creditcardnumber": Template(pattern=r"(\d{4})[- ]?(\d{4})[- ]?(\d{4})[- ]?(\d{4})"),
    "builtin/socialsecuritynumber": Template(pattern=r"(\d{3})[- ]?(\d{2})[- ]?(\d{4})"),
}
"""The built-in templates, available in every mount."""


async def find_alphabet(view: StorageView, name: str) -> str | None:
    """Return an alphabet's characters, or None."""
    record = ALPHABETS.get(name) or await find(view, f"alphabet/{name}", Alphabet)
    return None if record is None else record.alphabet


async def find_template(view: StorageView, name: str) -> Template | None:
    """Return a built-in or stored template, or None."""
    return TEMPLATES.get(name) or await find(view, f"template/{name}", Template)


async def alphabet_of(view: StorageView, name: str) -> str:
    """Return an alphabet's characters. Raise InvalidArgument if it does not exist."""
    alphabet = await find_alphabet(view, name)
    if alphabet is None:
        raise InvalidArgument("the alphabet does not exist: create it at alphabet/<name>", field="alphabet")
    return alphabet


async def template_of(view: StorageView, name: str) -> Template:
    """Return a built-in or stored template. Raise InvalidArgument if it does not exist."""
    template = await find_template(view, name)
    if template is None:
        raise InvalidArgument("the template does not exist: create it at template/<name>", field="template")
    return template
