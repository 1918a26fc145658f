"""One read-only interface to Vault and to the cluster, so that the same code describes an object in both."""

import itertools
from collections.abc import Callable, Hashable, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol
from urllib.parse import quote, urlencode

from holdfast.client.migration.json_api import BadRequest, JsonApi, UnsupportedOperation, found
from holdfast.client.migration.snapshot.archive import Archive, Limits
from holdfast.common.migration.findings import Finding, Severity
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Data = Mapping[str, Any]


class Store(Hashable, Protocol):
    """A secret store, used with a root token. Paths include the namespace. Methods are called from several threads."""

    def read(self, path: str, **parameters: object) -> Data | None:
        """Return the data at a path, or None if there is none."""
        ...

    def list_keys(self, path: str) -> list[str]:
        """Return the keys under a path."""
        ...

    def look_up(self, path: str, **parameters: object) -> Data | None:
        """Send a POST that changes nothing. Return None if the token or lease that it names is not valid."""
        ...


class VaultStore:
    """Implements Store with Vault's HTTP API. consul: the API of its storage, if that is Consul."""

    def __init__(self, api: JsonApi, consul: JsonApi | None = None) -> None:
        self._consul = consul
        self._api = api

    def read(self, path: str, **parameters: object) -> Data | None:
        """Return the data at a path, or None if there is none."""
        return _data(*self._api.get(f"/v1/{quote(path)}?{urlencode(parameters)}".removesuffix("?")))

    def list_keys(self, path: str) -> list[str]:
        """Return the keys under a path."""
        return list((self.read(path, list="true") or {}).get("keys") or ())

    def look_up(self, path: str, **parameters: object) -> Data | None:
        """Send a POST that changes nothing. Return None if the token or lease that it names is not valid."""
        try:
            return _data(*self._api.get(f"/v1/{quote(path)}", method="POST", body=parameters))
        except BadRequest, PermissionDenied:
            return None

    def lacks_route(self, path: str) -> bool:
        """Return whether this version of Vault cannot read a path at all, or list it if it ends in a slash."""
        try:
            status, body = self._api.get(f"/v1/{quote(path)}{'?list=true' if path.endswith('/') else ''}")
        except HoldfastError as error:  # the comparison repeats the request, and reports any other error
            return isinstance(error, UnsupportedOperation)
        return status == 404 and "unsupported path" in str(body)

    def require(self, path: str) -> dict[str, Any]:
        """Return the data at a path. Raises NotFound."""
        return dict(_data(200, found(self._api.get(f"/v1/{quote(path)}"))) or {})

    def read_all(self, path: str) -> Iterator[tuple[str, Data]]:
        """Yield the key and data of each object under a path, except those that were deleted since the listing."""
        return ((name, data) for name in self.list_keys(path) if (data := self.read(f"{path}/{name}")))

    def take_snapshot(self, consul_path: str | None = None) -> Archive:
        """Return a new snapshot, whose records stay encrypted."""
        read = partial(Archive, limits=Limits(), progress=lambda *_: None, consul_path=consul_path)
        if self._consul is None or consul_path is None:
            return self._api.download("/v1/sys/storage/raft/snapshot", read)
        return self._consul.download(f"/v1/kv/{quote(consul_path)}?recurse&consistent", read)

    def is_holdfast(self) -> bool:
        """Return whether the address leads to Holdfast, as it does after a load balancer was switched."""
        _, status = self._api.get("/v1/sys/seal-status")
        return isinstance(status, dict) and "holdfast" in str(status.get("version"))


class ClusterStore:
    """Implements Store with the cluster's gRPC API."""

    def __init__(self, client: Client) -> None:
        self._logical = client.logical

    def read(self, path: str, **parameters: object) -> Data | None:
        """Return the data at a path, or None if there is none."""
        try:
            return self._logical.read(path, parameters).data
        except NotFound:
            return None

    def list_keys(self, path: str) -> list[str]:
        """Return the keys under a path."""
        try:
            return list((self._logical.list(path).data or {}).get("keys") or ())
        except NotFound:
            return []

    def look_up(self, path: str, **parameters: object) -> Data | None:
        """Send a write that changes nothing. Return None if the token or lease that it names is not valid."""
        try:
            return self._logical.write(path, parameters).data
        except NotFound, PermissionDenied:
            return None

    def check_import(self, digest: str) -> None:
        """Raise FailedPrecondition unless the cluster has imported the snapshot with this digest and is inactive."""
        state = self.read("sys/import") or {}
        if state["digest"] != digest:
            raise FailedPrecondition("this cluster has not imported this snapshot: check the file and HOLDFAST_ADDR")
        if state["state"] != "inactive":
            raise FailedPrecondition(
                "a cluster can be compared with its snapshot only between the import and the activation, and the state"
                f" of this one is {state['state']}"
            )

    def read_findings(self) -> Iterator[Finding]:
        """Yield what the import left out or withheld. An activated cluster, or one of release 0.3, returns nothing."""
        for number in itertools.count():
            try:
                page = self.read("sys/import/findings", page=number) or {}
            except FailedPrecondition:
                return
            for item in page.get("findings") or ():
                yield Finding(Severity(item["severity"]), item["kind"], item["name"], item["reason"])
            if not page.get("more"):
                return

    def read_digests(self, mount: str, *, is_versioned: bool) -> Iterator[dict[str, Any]]:
        """Yield the settings and digests of every secret in a KV mount."""
        if is_versioned:
            return _read_pages(partial(self._logical.read, f"{mount}import-snapshot"), "secrets")
        return _read_pages(partial(self._logical.patch, mount), "secrets")

    def read_plugin_digests(self, namespace: str, mount: str) -> dict[str, Data]:
        """Return the digest of every record of a binary plug-in's mount, by key."""
        path = f"{namespace}sys/import/plugin-storage/{mount.removesuffix('/')}"
        return {record.pop("key"): record for record in _read_pages(partial(self._logical.read, path), "records")}

    def read_tokens(self, namespace: str) -> Iterator[dict[str, Any]]:
        """Yield the properties of every valid token in a namespace."""
        return _read_pages(partial(self._logical.read, f"{namespace}auth/token/import/tokens"), "tokens")


def _read_pages(send: Callable[[Data], Any], field: str) -> Iterator[dict[str, Any]]:
    after = ""
    while True:
        page = send({"after": after}).data
        yield from page[field]
        if not (after := page["after"]):
            return


def _data(status: int, body: Any) -> Data | None:
    data: Data | None = body.get("data") if status == 200 and isinstance(body, dict) else None
    return data
