"""Code shared by the cloud sources, whose secrets have flat names, string values and tags."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from holdfast.client.migration.model import Document, Item, Settings
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.common import json_codec
from holdfast.proto.errors import InvalidArgument

CUSTOM_VALUE_BYTES_MAX = 512
NO_VALUE = "-"
"""The custom metadata value for a tag without a value, because empty values are not allowed."""


@dataclass(frozen=True)
class CloudSelection:
    """Which secrets are copied, and where to.

    prefix: the name prefix of the selected secrets.
    to: the destination path.
    text_field: the key that stores a value that is not a JSON object.
    """

    prefix: str = ""
    to: str = "secret"
    exclude: Sequence[str] = ()
    text_field: str = "value"
    keep_names: bool = False
    """Escape the segments that a path cannot have, as the AWS API does, instead of dropping empty ones."""

    def has(self, name: str) -> bool:
        """Return whether a secret is selected for migration."""
        return name.startswith(self.prefix) and not any(fnmatchcase(name, pattern) for pattern in self.exclude)

    @property
    def mount(self) -> Document:
        """The mount to create if none serves the destination path."""
        path = self.to.strip("/")
        mount_data = {"type": "kv", "description": "", "options": {"version": "2"}}
        return Document("mount", f"{path}/", f"sys/mounts/{path}", mount_data, mount=f"{path}/")

    def items(self, names: Sequence[str]) -> tuple[list[Item], list[Finding]]:
        """Map names to target paths, and return the items and the names that collide.

        Without `keep_names`, leading, trailing and repeated slashes are dropped, so names can map to one path. A name
        that stays as it is has priority, or its clients would read another secret.
        """
        items: dict[str, Item] = {}
        left_out = []
        for name in sorted(names, key=lambda name: (self.relative_path(name) != name, name)):
            path = f"{self.to.strip('/')}/{self.relative_path(name)}".removesuffix("/")
            if path in items:
                reason = f"{items[path].source} maps to the same target path: use -keep-names, or rename one of them"
                left_out.append(Finding(Severity.LEFT_OUT, "secret", name, reason))
            else:
                items[path] = Item(name, path)
        return list(items.values()), left_out

    def relative_path(self, name: str) -> str:
        """Return a secret's path below `to`."""
        if self.keep_names:
            return "/".join(f"%{segment}" if segment in ("", ".", "..") else segment for segment in name.split("/"))
        return "/".join(filter(None, name.split("/")))

    def data(self, text: str) -> dict[str, Any]:
        """Convert a secret's value to data: a JSON object keeps its keys, and other text goes under `text_field`."""
        try:
            return json_codec.parse_object(text.encode(errors="surrogatepass"))
        except InvalidArgument:
            return {self.text_field: text}


def settings(notes: Mapping[str, str | None]) -> Settings:
    """Convert tags and attributes to custom metadata, splitting values that exceed the size limit."""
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
