"""Read-only access to a running cluster in all its namespaces, and to a node's configuration."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from typing import Any

from holdfast.client.local_errors import LocalError
from holdfast.client.sync import Client
from holdfast.common.migration.inventory import Inventory, Mount
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unimplemented

Review = Callable[[Sequence[str], object], dict[str, Any]]
"""Runs `holdfastd upgrade-review` with arguments and input. Raises HoldfastError."""

SCANNED_MAX = 10_000
"""How many entries one check takes from lists that grow with use, such as tokens. Each may cost another request."""

_PAGE = 100


def read_inventory(client: Client, path: str) -> dict[str, Any]:
    """Return the data at a path, or list a path that ends in "/". Raises HoldfastError."""
    send = client.logical.list if path.endswith("/") else client.logical.read
    return send(path.removesuffix("/")).data or {}


class Survey(Inventory):
    """Adds long lists, the feature level and the reviews of `holdfastd` to a cluster's inventory."""

    def __init__(self, client: Client, review: Review, config: str | None) -> None:
        super().__init__(partial(read_inventory, client))
        self.client = client
        self.config = config
        self._scanned = 0
        self._review = review
        self._object_review: dict[str, Any] | None = None

    def begin_check(self) -> None:
        """Reset the gaps, and the count of scanned entries."""
        self.gaps.clear()
        self._scanned = 0

    def scan(self, path: str) -> Iterator[str]:
        """Yield the keys of a long list, uncached. What exceeds SCANNED_MAX is a gap."""
        parameters: dict[str, Any] = {"limit": _PAGE}
        while True:
            try:
                page = self.client.logical.list(path, parameters).data or {}
            except NotFound:
                return
            except HoldfastError as error:
                self.gaps.append(f"{path}/: {error.message}")
                return
            # The earliest releases ignore `after`, and return the same page again.
            if not page.get("keys") or page["keys"][-1] == parameters.get("after"):
                return
            for key in page["keys"]:
                if self._scanned >= SCANNED_MAX:
                    self.gaps.append(f"{path}/: the check stopped after {SCANNED_MAX:,} entries")
                    return
                self._scanned += 1
                yield key
            parameters["after"] = page["keys"][-1]

    def look_up(self, path: str, parameter: str, values: Iterable[str]) -> Iterator[dict[str, Any]]:
        """Yield the result of a lookup for each token accessor or lease ID, up to the first that fails."""
        for value in values:
            try:
                yield self.client.logical.write(path, {parameter: value}).data or {}
            except NotFound:  # it has expired
                continue
            except HoldfastError as error:
                self.gaps.append(f"{path}: {error.message}")
                return

    @cached_property
    def feature_level(self) -> dict[str, Any]:
        """The cluster's level, and what each member and secondary supports. Raises HoldfastError."""
        try:
            return self.client.logical.read("sys/feature-level").data or {}
        except NotFound, Unimplemented:  # releases before 0.3.0 have only level 1
            return {"level": 1, "members": [], "secondaries": []}
        except PermissionDenied as error:
            raise PermissionDenied(
                "nothing was checked: use a token of the root namespace with read and sudo on sys/feature-level,"
                f" sys/audit and sys/storage/raft/configuration ({error.message})"
            ) from None

    @cached_property
    def node(self) -> dict[str, Any]:
        """The review of the node's configuration. Raises HoldfastError."""
        if self.config is None:
            raise LocalError("the nodes' files: run the command on each node, with -config")
        return self._review(["node", "--", self.config], self.read("sys/audit"))

    def valid_node(self) -> dict[str, Any]:
        """Like `node`, but also raises LocalError if the configuration is invalid."""
        if self.node["errors"]:
            raise LocalError(f"{self.config}: the configuration is invalid")
        return self.node

    def review_objects(self) -> dict[str, Any]:
        """Return the review of the mounts' objects and of the policies. Raises HoldfastError."""
        document = {"mounts": self._describe_mounts(), "policies": self._policies()}
        objects = {path: self._read_all(path) for path in self._object_paths}
        if self._object_review is None:
            self._object_review = self._review(["objects"], {**document, "objects": objects})
        return self._object_review

    def review_libraries(self) -> dict[str, Any]:
        """Like `review_objects`, but keep only the gaps that could hide a missing library."""
        earlier = len(self.gaps)
        review = self.review_objects()
        del self.gaps[earlier:]
        self._describe_mounts()
        for path, needs_library in self._object_paths.items():
            if needs_library:
                self._read_all(path)
        return review

    @cached_property
    def _object_paths(self) -> dict[str, bool]:
        return self._review(["paths"], self._describe_mounts())

    def _read_all(self, path: str) -> dict[str, dict[str, Any]]:
        objects = self.objects(path) if path.endswith("/") else [(path, self.read(path))]
        return {name: data for name, data in objects if data}

    def _describe_mounts(self) -> list[dict[str, Any]]:
        return [
            {
                "path": mount.path,
                "type": mount.type,
                "options": {"version": "1"} if is_kv_v1(mount) else {},
                "accessor": mount.entry.get("accessor", ""),
            }
            for mount in self.mounts()
        ]

    def _policies(self) -> list[tuple[str, str, str]]:
        return [
            (namespace, path.removeprefix(f"{namespace}sys/policies/acl/"), data["policy"])
            for namespace in self.namespaces()
            for path, data in self.objects(f"{namespace}sys/policies/acl/")
            if data.get("policy")
        ]


def is_kv_v1(mount: Mount) -> bool:
    """Return whether a mount is a key/value engine without versions."""
    return mount.type == "kv" and (mount.entry.get("options") or {}).get("version") == "1"
