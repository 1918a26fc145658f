"""What the secret stores of clouds have in common: names without mounts, plain values, notes beside them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from holdfast.client.migration.model import Document, Item, LeftOut, Settings
from holdfast.common import json_codec
from holdfast.proto.errors import InvalidArgument

CUSTOM_VALUE_BYTES_MAX = 512
NO_VALUE = "-"
"""What custom metadata has for a tag without a value, since it may not be empty."""


@dataclass(frozen=True)
class Names:
    """Which secrets are copied, and where to. prefix: what their names begin with. to: the path that all go below.
    text_field: the member that a value becomes that is no JSON object."""

    prefix: str = ""
    to: str = "secret"
    exclude: Sequence[str] = ()
    text_field: str = "value"

    def has(self, name: str) -> bool:
        """Whether a secret is selected."""
        return name.startswith(self.prefix) and not any(fnmatchcase(name, pattern) for pattern in self.exclude)

    @property
    def mount(self) -> Document:
        """The mount to make if none serves the path that all go below."""
        path = self.to.strip("/")
        made = {"type": "kv", "description": "", "options": {"version": "2"}}
        return Document("mount", f"{path}/", f"sys/mounts/{path}", made, mount=f"{path}/")

    def items(self, names: Sequence[str]) -> tuple[list[Item], list[LeftOut]]:
        """Where secrets go, and those whose path another one has. The names may have slashes at either end, and more
        than one in a row, which paths have not."""
        items: dict[str, Item] = {}
        left_out = []
        for name in sorted(names):
            path = "/".join([self.to.strip("/"), *(segment for segment in name.split("/") if segment)])
            if path in items:
                left_out.append(LeftOut(name, f"{items[path].source} has the same path in the target: rename one"))
            else:
                items[path] = Item(name, path)
        return list(items.values()), left_out

    def data(self, text: str) -> dict[str, Any]:
        """The members of a secret: those of a JSON object, else the text as one."""
        try:
            return json_codec.parse_object(text.encode(errors="surrogatepass"))
        except InvalidArgument:
            return {self.text_field: text}


def settings(notes: Mapping[str, str | None]) -> Settings:
    """How a secret is kept: with what its source notes about it, cut into the pieces that custom metadata takes."""
    custom: dict[str, str] = {}
    for name, text in notes.items():
        pieces = _pieces("".join(letter if letter.isprintable() else " " for letter in text or NO_VALUE))
        custom |= {name if number == 1 else f"{name} ({number})": piece for number, piece in enumerate(pieces, 1)}
    return Settings(custom_metadata=custom)


def _pieces(text: str) -> list[str]:
    pieces = [""]
    for letter in text:
        if len((pieces[-1] + letter).encode()) > CUSTOM_VALUE_BYTES_MAX:
            pieces.append("")
        pieces[-1] += letter
    return pieces
