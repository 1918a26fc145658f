"""Read-only access to the namespaces, mounts and objects of a cluster, as its API returns them."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from holdfast.proto.errors import HoldfastError, NotFound

type Fetch = Callable[[str], dict[str, Any]]
"""Returns the data at a path, or lists a path that ends in "/". Raises HoldfastError."""


class Mount(NamedTuple):
    """A secrets engine or an auth method. path: includes the namespace. type: has the prefix `auth/` for a method."""

    namespace: str
    path: str
    type: str
    entry: Mapping[str, Any]


class Inventory:
    """Caches what checks read. A request that fails returns nothing and is recorded, so that a check continues."""

    def __init__(self, fetch: Fetch) -> None:
        self.gaps: list[str] = []
        """What the current check could not read, and why."""
        self._fetch = fetch
        self._responses: dict[str, dict[str, Any] | HoldfastError] = {}

    def read(self, path: str) -> dict[str, Any]:
        """Return a path's data, or nothing if it is missing or unreadable. A path that ends in "/" is listed."""
        if path not in self._responses:
            try:
                self._responses[path] = self._fetch(path)
            except NotFound:
                self._responses[path] = {}
            except HoldfastError as error:
                self._responses[path] = error
        response = self._responses[path]
        if isinstance(response, HoldfastError):
            self.gaps.append(f"{path}: {response.message}")
            return {}
        return response

    def objects(self, folder: str) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the path and the data of every object below a path that ends in "/"."""
        for key in self.read(folder).get("keys", ()):
            if key.endswith("/"):
                yield from self.objects(folder + key)
            else:
                yield folder + key, self.read(folder + key)

    def namespaces(self, parent: str = "") -> Iterator[str]:
        """Yield a namespace and its descendants, as path prefixes."""
        yield parent
        for child in self.read(f"{parent}sys/namespaces/").get("keys", ()):
            yield from self.namespaces(parent + child.removesuffix("/") + "/")

    def mounts(self, *types: str) -> Iterator[Mount]:
        """Yield the mounts of these types, or of all types."""
        for namespace in self.namespaces():
            for table, prefix in (("sys/mounts", ""), ("sys/auth", "auth/")):
                for path, entry in self.read(namespace + table).items():
                    kind = "sys" if prefix + path == "sys/" else prefix + entry["type"].removeprefix("ns_")
                    if not types or kind in types:
                        yield Mount(namespace, namespace + prefix + path, kind, entry)
