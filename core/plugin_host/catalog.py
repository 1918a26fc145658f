"""The stored catalog of binary plugins. All namespaces share it, and it is replicated."""

import re
from collections.abc import AsyncIterator, Sequence

import msgspec
from msgspec.structs import replace

from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin.internal.context import StorageView
from holdfast.core.plugin.records import decoded, find, save
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

KINDS = ("auth", "database", "secret")
FOLDER = "plugins"
PREFIX = ROOT.shared(FOLDER)
RELOAD_PATHS = (ROOT.local("plugin-reloads"), ROOT.shared("plugin-reloads"))
"""The records of the reloads in this cluster, and of those in all clusters."""

PLUGINS_MAX = 256
"""The maximum number of names of one kind."""
VERSIONS_MAX = 64
ENTRY_BYTES_MAX = 8192
_RELOADS_MAX = 1024

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.+-]{0,127}")
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]*=[^\0]*")
_LABELS = r"[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*"
_VERSION = re.compile(rf"v?([0-9]{{1,18}}(?:\.[0-9]{{1,18}}){{0,2}})(-{_LABELS})?(\+{_LABELS})?")


class Entry(msgspec.Struct, frozen=True):
    """One version of a plugin. Its arguments and variables can be secrets."""

    kind: str
    name: str
    command: str
    """A file name in the plugin directory."""
    sha256: str
    """In hexadecimal."""
    version: str = ""
    args: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    """Each is NAME=VALUE."""

    def __repr__(self) -> str:
        return f"<Entry {self.kind}/{self.name} {self.version}>"

    def without_secrets(self) -> Entry:
        """Return the entry without the values of its arguments and variables."""
        names = tuple(f"{item.partition('=')[0]}=" for item in self.env)
        return msgspec.structs.replace(self, args=("",) * len(self.args), env=names)


class Registration(msgspec.Struct, frozen=True):
    """The record of a plugin name."""

    versions: dict[str, Entry] = {}
    pinned: str = ""
    format: int = 1

    def resolve(self, version: str) -> Entry | None:
        """Return the entry that runs for a mount with this version."""
        return self.versions.get(self.pinned or version)

    def select(self, version: str = "") -> Entry | None:
        """Return the entry for a new mount. Without a version or a pin, it is the unversioned or else the newest."""
        if self.pinned or version or "" in self.versions or not self.versions:
            return self.resolve(version)
        return self.versions[max(self.versions, key=precedence)]


class Reloads(msgspec.Struct, frozen=True):
    """The ID of the latest reload of each target: a mount's UUID, or KIND/NAME. A process ends when its IDs change."""

    ids: dict[str, str] = {}
    format: int = 1


def is_version(text: str) -> bool:
    """Return whether a text is a semantic version."""
    return _VERSION.fullmatch(text) is not None


def canonical_version(version: str, field: str = "version") -> str:
    """Return a semantic version as vMAJOR.MINOR.PATCH with its labels; "" stays "". Raises InvalidArgument."""
    if not version:
        return ""
    if (found := _VERSION.fullmatch(version)) is None:
        raise InvalidArgument("the version is not a valid semantic version: write it like v1.2.3", field=field)
    numbers = [*map(int, found[1].split(".")), 0, 0][:3]
    return f"v{'.'.join(map(str, numbers))}{found[2] or ''}{found[3] or ''}"


def precedence(version: str) -> tuple[object, ...]:
    """Return the sort key of a canonical version."""
    numbers, _, prerelease = version.removeprefix("v").partition("+")[0].partition("-")
    labels = [(0, len(label), label) if label.isdigit() else (1, 0, label) for label in prerelease.split(".")]
    return [int(number) for number in numbers.split(".") if number], not prerelease, labels


def is_name(name: str) -> bool:
    """Return whether a plugin or its file can have this name."""
    return _NAME.fullmatch(name) is not None


def record_path(kind: str, name: str) -> str:
    """Return the path of a plugin's record in the whole storage tree."""
    return f"{PREFIX}/{kind}/{name}"


def encode(*entries: Entry) -> bytes:
    """Return the record of these versions of one plugin."""
    return msgspec.msgpack.encode(Registration({entry.version: entry for entry in entries}))


def decode(record: bytes | None) -> Registration:
    """Return a plugin's registration, which is empty if there is no record. Raises BadRecord."""
    return decoded(Registration, record) or Registration()


async def registration(tree: StorageView, kind: str, name: str) -> Registration:
    """Return a plugin's registration, which is empty if there is none."""
    return decode(await tree.get(record_path(kind, name)) if kind in KINDS and is_name(name) else None)


async def registrations(view: StorageView, folder: str = PREFIX) -> AsyncIterator[tuple[str, str, Registration]]:
    """Yield the kind, the name and the registration of every plugin. folder: where the view has the catalog."""
    async for path in scan_tree(view, folder):
        kind, _, name = path.partition("/")
        yield kind, name, decode(await view.get(f"{folder}/{path}"))


async def lookup(tree: StorageView, kind: str, name: str, version: str = "") -> Entry | None:
    """Return the entry that runs for a mount with this version. Raises InvalidArgument for a malformed version."""
    return (await registration(tree, kind, name)).resolve(canonical_version(version, "plugin_version"))


async def select(tree: StorageView, kind: str, name: str, version: str = "") -> Entry | None:
    """Return the entry for a new mount. Raises InvalidArgument for a malformed version."""
    return (await registration(tree, kind, name)).select(canonical_version(version, "plugin_version"))


def validated(entry: Entry) -> Entry:
    """Return the entry in its canonical form, without looking at its file. Raises InvalidArgument."""
    if entry.kind not in KINDS:
        raise InvalidArgument("the plug-in type must be secret, auth or database", field="kind")
    rule = "1 to 128 letters, digits and _.+- that begin with a letter, a digit or _"
    if not is_name(entry.name):
        raise InvalidArgument(f"the name must be {rule}", field="name")
    if not is_name(entry.command):
        raise InvalidArgument(f"the command must be a file name in the plugin directory: {rule}", field="command")
    if not re.fullmatch(r"[0-9a-fA-F]{64}", entry.sha256):
        raise InvalidArgument("sha256 must be the file's SHA-256 as 64 hexadecimal digits", field="sha256")
    if any("\0" in argument for argument in entry.args):
        raise InvalidArgument("an argument cannot contain a null character", field="args")
    if not all(_VARIABLE.fullmatch(variable) for variable in entry.env):
        raise InvalidArgument("each variable must have the form NAME=VALUE", field="env")
    if len(msgspec.msgpack.encode(entry)) > ENTRY_BYTES_MAX:
        raise InvalidArgument(f"an entry can have at most {ENTRY_BYTES_MAX} bytes: shorten args or env", field="args")
    version = canonical_version(entry.version)
    if "builtin" in version.partition("+")[2].split("."):
        raise InvalidArgument("'builtin' is a reserved metadata identifier: choose another version", field="version")
    return replace(entry, sha256=entry.sha256.lower(), version=version)


async def register(tree: StorageView, entry: Entry) -> None:
    """Add or replace an entry, without looking at its file. Raises InvalidArgument and FailedPrecondition."""
    entry = validated(entry)
    stored = await registration(tree, entry.kind, entry.name)
    if not stored.versions and await tree.is_full(f"{PREFIX}/{entry.kind}", PLUGINS_MAX):
        raise FailedPrecondition(f"the catalog holds at most {PLUGINS_MAX} plug-ins of one type: deregister one")
    versions = {**stored.versions, entry.version: entry}
    if len(versions) > VERSIONS_MAX:
        raise FailedPrecondition(f"a plug-in can have at most {VERSIONS_MAX} versions: deregister one")
    save(tree, record_path(entry.kind, entry.name), replace(stored, versions=versions))


async def deregister(tree: StorageView, kind: str, name: str, version: str) -> None:
    """Remove an entry, if it exists. Raises FailedPrecondition if it is pinned."""
    stored, version = await registration(tree, kind, name), canonical_version(version)
    if version not in stored.versions:
        return
    if version and version == stored.pinned:
        raise FailedPrecondition("cannot delete a pinned version: delete the pin first")
    if remaining := {other: entry for other, entry in stored.versions.items() if other != version}:
        save(tree, record_path(kind, name), replace(stored, versions=remaining))
    else:
        tree.delete(record_path(kind, name))


async def pin(tree: StorageView, kind: str, name: str, version: str) -> None:
    """Make all mounts of a plugin run one version; "" removes the pin. Raises InvalidArgument."""
    stored, version = await registration(tree, kind, name), canonical_version(version)
    if version and version not in stored.versions:
        raise InvalidArgument(f"plugin not found in the catalog: register version {version} first", field="version")
    if version != stored.pinned:
        save(tree, record_path(kind, name), replace(stored, pinned=version))


async def request_reload(tree: StorageView, targets: Sequence[str], reload_id: str, *, everywhere: bool) -> None:
    """Record a reload. Dropping the oldest targets from the record at worst restarts their processes once more."""
    path = RELOAD_PATHS[everywhere]
    stored, latest = await find(tree, path, Reloads) or Reloads(), dict.fromkeys(targets, reload_id)
    earlier = [item for item in stored.ids.items() if item[0] not in latest][-_RELOADS_MAX:]
    save(tree, path, Reloads(dict(earlier) | latest))
