"""A KV folder: finding and reading its secrets, and working on several of them at once."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.cli.kv.folders.report import Result, attempting
from holdfast.client.cli.kv.paths import locate, require_kv, short_path_hint
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.cli.output.progress import ProgressLine
from holdfast.client.local_errors import LocalError
from holdfast.common.kv_paths import is_missing_route
from holdfast.proto.errors import NotFound

if TYPE_CHECKING:
    from holdfast.client.sync import Client


BATCH_SIZE = 8
"""How many secrets are processed at once, and so how many values are in memory."""

_PAGE_SIZE = 1000


@dataclass(frozen=True)
class Current:
    """A secret's current version, which is 0 if it has none. `data` is None unless it is readable."""

    version: int = 0
    data: dict[str, Any] | None = field(default=None, repr=False)


@dataclass(frozen=True)
class Folder:
    """A folder or a whole mount. Names are relative to it, so a secret with the folder's own path is outside it."""

    client: Client
    location: SecretLocation

    def locate(self, name: str) -> SecretLocation:
        """Return the location of a secret or a subfolder."""
        location = self.location
        return SecretLocation(location.mount, f"{location.name}/{name}".strip("/"), location.versioned)

    def walk(self, app: App) -> tuple[list[str], list[Result]]:
        """Return the sorted names of the secrets, and a failure for each subfolder that cannot be listed.

        Each folder is listed separately, because a recursive list silently omits those. Raises NotFound if it is empty.
        """
        names: list[str] = []
        failures: list[Result] = []
        keys, may_hide = self.list_keys("")
        if not keys:
            hint = short_path_hint(self.location)
            raise NotFound(f"no secrets exist below {self.location.path}/. {hint}".rstrip())
        progress = ProgressLine()
        while keys:
            key = keys.pop()
            if not key.endswith("/"):
                names.append(key)
                continue
            with attempting(Result(f"{self.locate(key).path}/", "list")) as result:
                below, is_filtered = self.list_keys(key)
                keys += below
                may_hide |= is_filtered
            if result.error:
                failures.append(result)
            progress.print_message(f"Found {len(names):,} secrets")
        progress.end()
        if may_hide:
            app.caution(
                f"a list filter in the token's policies may hide secrets below {self.location.path}/. Hidden secrets"
                " are left out."
            )
        return sorted(names), failures

    def list_keys(self, prefix: str) -> tuple[list[str], bool]:
        """Return the keys of a subfolder, and whether a list filter may have hidden others."""
        path = self.locate(prefix).api_path("metadata")
        parameters: dict[str, Any] = {"limit": _PAGE_SIZE, "more": True}
        keys: list[str] = []
        while True:
            try:
                page = self.client.logical.list(path, parameters).data or {}
            except NotFound as missing:
                if is_missing_route(missing):
                    raise
                return [], True  # a folder in which every name is hidden looks empty
            keys += [prefix + key for key in page["keys"]]
            if not page["more"]:
                return keys, bool(page.get("has_list_filter"))
            parameters["after"] = page["keys"][-1]

    def read(self, name: str) -> Current:
        """Read a secret's current version."""
        location = self.locate(name)
        try:
            if not location.versioned:
                return Current(1, self.client.logical.read(location.path).data or {})
            secret = self.client.kv.get(location.name, mount=location.mount)
        except NotFound as missing:
            if is_missing_route(missing):
                raise
            return Current()
        return Current(secret.version, secret.data)

    def read_details(self, name: str) -> dict[str, Any]:
        """Read the metadata of a versioned secret and of its versions."""
        return self.client.logical.read(self.locate(name).api_path("metadata"), {"details": True}).data or {}


@contextmanager
def open_folder(app: App, mount: str, path: str, use: PathUse = PathUse.RECURSIVE) -> Iterator[Folder]:
    """Connect to a folder. Raises LocalError if it is not in a KV mount."""
    check_paths(app, use, path, mount=mount)
    if app.settings.get("wait_for_approval"):
        raise LocalError("this command sends many requests, so it does not support -wait-for-approval.")
    with app.quiet_client() as client:
        location = locate(app, client, mount, path, whole_mount=True)
        require_kv(client, location)
        yield Folder(client, location)


def process[T, R](function: Callable[[T], R], items: Iterable[T], doing: str, total: int | None) -> Iterator[R]:
    """Yield the result for each secret in order, and show the progress. `doing` is a verb, such as "Reading"."""
    progress = ProgressLine()
    remaining = iter(items)
    done = 0
    try:
        with ThreadPoolExecutor(BATCH_SIZE) as pool:
            while batch := list(islice(remaining, BATCH_SIZE)):
                yield from pool.map(function, batch)
                done += len(batch)
                if total is None:
                    progress.print_message(f"{doing} {done:,} secrets")
                else:
                    progress.show(doing, done, total)
    finally:
        progress.end()
