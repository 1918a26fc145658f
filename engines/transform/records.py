"""What a transform mount stores:

alphabet/<name>          characters (`Alphabet`)
template/<name>          which part of a value is transformed (`Template`)
transformation/<name>    how (`Transformation`)
key/<name>               the key of a transformation (`Key`)
role/<name>              which transformations somebody may use (`Role`)
token/<name>/<mark>      what a token stands for (`tokens.py`)
value/<name>/<mark>/<token's mark>   that a value has a token
gone/<name>              there while the tokens of a deleted transformation are removed
due/...                  when tokens end
"""

from __future__ import annotations

from collections.abc import Mapping
from string import ascii_lowercase, ascii_uppercase, digits

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.records import find
from holdfast.proto.errors import InvalidArgument

FPE, MASKING, TOKENIZATION = "fpe", "masking", "tokenization"
KINDS = (FPE, MASKING, TOKENIZATION)

SUPPLIED, GENERATED, INTERNAL = "supplied", "generated", "internal"


class Alphabet(msgspec.Struct, frozen=True, kw_only=True):
    """Characters, each once."""

    format: int = 1
    alphabet: str


class Template(msgspec.Struct, frozen=True, kw_only=True):
    """Members as Vault's."""

    format: int = 1
    type: str = "regex"
    pattern: str
    alphabet: str = "builtin/numeric"
    encode_format: str = ""
    decode_formats: dict[str, str] = {}


class Transformation(msgspec.Struct, frozen=True, kw_only=True):
    """Members as Vault's; max_ttl: in seconds."""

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


class Key(msgspec.Struct, frozen=True, kw_only=True):
    """tweak: of a transformation whose tweaks are internal."""

    format: int = 1
    secret: bytes
    tweak: bytes

    def __repr__(self) -> str:
        return "<Key>"


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """Names of transformations."""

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
"""What every mount has."""


async def alphabet_of(view: StorageView, name: str) -> str:
    """The characters of an alphabet. Raises InvalidArgument."""
    found = ALPHABETS.get(name) or await find(view, f"alphabet/{name}", Alphabet)
    if found is None:
        raise InvalidArgument("the alphabet does not exist: create it at alphabet/<name>", field="alphabet")
    return found.alphabet


async def template_of(view: StorageView, name: str) -> Template:
    """A template. Raises InvalidArgument."""
    found = TEMPLATES.get(name) or await find(view, f"template/{name}", Template)
    if found is None:
        raise InvalidArgument("the template does not exist: create it at template/<name>", field="template")
    return found
