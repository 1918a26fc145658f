"""The KV and logical APIs of the blocking client. Each method builds a call (see `calls/`) for the client to run.

Any method can raise Unauthenticated, PermissionDenied, InvalidArgument (see `.field`; `LocalError` if detected
locally), Overloaded, and Unavailable or its subclasses Sealed, Uninitialized and NoLeader after the configured retries.
Writes can also raise OutcomeUnknown. Each docstring lists any other errors.
"""

from __future__ import annotations  # some cannot be evaluated, which would fail a caller's inspect.signature

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.calls import kv, logical
from holdfast.client.calls.call import Call
from holdfast.client.results import KvEvent, KvMetadata, KvSecret, KvVersion, LogicalResponse
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.watch import KvWatch

Results = list[KvSecret | HoldfastError]
"""The return type of `get_many`."""


class Run(Protocol):
    """Executes a call and returns its result."""

    def __call__[T](self, call: Call[T], /) -> T: ...


class Kv:
    """Versioned secrets, with the semantics of Vault's KV version 2.

    Paths are relative to `mount`. On any other kind of mount, each method raises FailedPrecondition; use
    `client.logical` there. Reads are linearizable on every node; with `stale=True` they may lag but need no quorum.
    Retries of a write are idempotent.
    """

    def __init__(self, run: Run, watch: Callable[[Call[KvEvent]], KvWatch] | None = None) -> None:
        self._run = run
        self._watch = watch

    def put(self, path: str, data: Mapping[str, Any], *, cas: int | None = None, mount: str = "secret") -> KvVersion:
        """Write a new version and return its metadata. `data` is a JSON object of at most 1 MiB in UTF-8.

        cas: check-and-set: the expected current version, 0 if the secret must not exist, or None for no check.

        Raises Conflict if `cas` does not match.

            client.kv.put("myapp/db", {"username": "admin", "port": 5432}, cas=0)
        """
        return self._run(kv.put(mount, path, data, cas))

    def patch(self, path: str, data: Mapping[str, Any], *, cas: int | None = None, mount: str = "secret") -> KvVersion:
        """Apply a JSON merge patch (RFC 7396) to the current version. A value of None removes a key.

        Raises NotFound if there is no current version, and Conflict if `cas` does not match.

            client.kv.patch("myapp/db", {"port": 5433, "old_member": None})
        """
        return self._run(kv.patch(mount, path, data, cas))

    def get(self, path: str, *, version: int = 0, stale: bool = False, mount: str = "secret") -> KvSecret:
        """Read a version of a secret; 0 means the current one. `data` is None if it is deleted or destroyed.

        Raises NotFound if the secret does not exist or the version is no longer retained.

            password = client.kv.get("myapp/db").data["password"]
        """
        return self._run(kv.get(mount, path, version, stale=stale))

    def get_many(
        self, paths: Iterable[str | tuple[str, int]], *, stale: bool = False, mount: str = "secret"
    ) -> Results:
        """Read many secrets in batches. Each item is a path or a (path, version) tuple.

        The results are in the order of `paths`. For a secret that cannot be read, the error is returned instead of
        raised.

            db, cache = client.kv.get_many(["myapp/db", ("myapp/cache", 3)])
        """
        return [result for call in kv.get_many(mount, paths, stale=stale) for result in self._run(call)]

    def list(
        self,
        path: str = "",
        *,
        page_size: int = 0,
        stale: bool = False,
        recursive: bool = False,
        filtered: bool = False,
        mount: str = "secret",
    ) -> Iterator[str]:
        """Yield the keys directly under `path`, fetching them in pages. A key that ends in "/" is a folder.

        The order is not alphabetical, because names are encrypted on disk.

        page_size: keys per request; 0 means 1,000.
        recursive: yield the paths of secrets at every depth.
        filtered: omit keys that the token can neither read nor list.

            names = sorted(client.kv.list("myapp"))
        """
        token = ""
        while True:
            page = self._run(
                kv.list_page(mount, path, page_size, token, stale=stale, recursive=recursive, filtered=filtered)
            )
            yield from page.keys
            if not (token := page.next_page_token):
                return

    def delete(self, path: str, versions: Sequence[int] = (), *, mount: str = "secret") -> None:
        """Soft-delete versions, by default the current one. `undelete` restores them.

        client.kv.delete("myapp/db", [3, 4])
        """
        self._run(kv.delete(mount, path, versions))

    def undelete(self, path: str, versions: Sequence[int], *, mount: str = "secret") -> None:
        """Restore soft-deleted versions.

        client.kv.undelete("myapp/db", [3])
        """
        self._run(kv.undelete(mount, path, versions))

    def destroy(self, path: str, versions: Sequence[int], *, mount: str = "secret") -> None:
        """Permanently destroy the data of versions.

        client.kv.destroy("myapp/db", [1, 2])
        """
        self._run(kv.destroy(mount, path, versions))

    def get_metadata(self, path: str, *, stale: bool = False, mount: str = "secret") -> KvMetadata:
        """Read a secret's metadata. Raises NotFound if the secret does not exist.

        print(client.kv.get_metadata("myapp/db").current_version)
        """
        return self._run(kv.read_metadata(mount, path, stale=stale))

    def put_metadata(
        self,
        path: str,
        *,
        max_versions: int | None = None,
        cas_required: bool | None = None,
        delete_version_after: timedelta | None = None,
        custom_metadata: Mapping[str, str] | None = None,
        mount: str = "secret",
    ) -> None:
        """Update a secret's metadata. Arguments that are None are unchanged.

        max_versions: the number of versions to keep; 0 means the default of 10.
        cas_required: reject writes without `cas`.
        delete_version_after: soft-delete new versions after this duration; 0 means never.
        custom_metadata: replaces the whole map; at most 64 entries, with keys up to 128 bytes and values up to 512.

            client.kv.put_metadata("myapp/db", max_versions=20, custom_metadata={"owner": "payments"})
        """
        call = kv.write_metadata(
            mount,
            path,
            max_versions=max_versions,
            cas_required=cas_required,
            delete_version_after=delete_version_after,
            custom_metadata=custom_metadata,
        )
        self._run(call)

    def delete_metadata(self, path: str, *, mount: str = "secret") -> None:
        """Permanently delete a secret with all its versions and metadata.

        client.kv.delete_metadata("myapp/db")
        """
        self._run(kv.delete_metadata(mount, path))

    def watch(
        self,
        paths: Iterable[str] = (),
        *,
        folders: Iterable[str] = (),
        since: int = 0,
        heartbeat_s: float = 10.0,
        mount: str = "secret",
    ) -> KvWatch:
        """Watch secrets, and everything under `folders` ("" is the whole mount), for changes.

        Events contain no secret data; read the secret to get it. At most 100 paths and folders can be watched.

        since: the `revision` of an earlier watch; changes after it are reported first.
        heartbeat_s: the interval, from 1 to 60 seconds, of heartbeats that confirm no change was missed.

            for event in client.kv.watch(["myapp/db"], folders=["shared"]):
                print(event.kind, event.path, event.version)
        """
        assert self._watch is not None
        return self._watch(kv.watch(mount, paths, folders, since, heartbeat_s))


class Logical:
    """Access to any engine by its path in Vault's HTTP API: `secret/data/myapp/db`, `auth/token/lookup-self`."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def read(self, path: str, data: Mapping[str, Any] | None = None, *, stale: bool = False) -> LogicalResponse:
        """Read a path, with `data` as the parameters. Raises NotFound.

        policies = client.logical.read("auth/token/lookup-self").data["policies"]
        """
        return self._run(logical.read(path, data, stale=stale))

    def list(self, path: str, data: Mapping[str, Any] | None = None, *, stale: bool = False) -> LogicalResponse:
        """List the keys under a path. They are returned in `data["keys"]`.

        names = client.logical.list("secret/metadata/myapp").data["keys"]
        """
        return self._run(logical.list_(path, data, stale=stale))

    def write(
        self,
        path: str,
        data: Mapping[str, Any] | None = None,
        *,
        ignore_unknown: bool = False,
        keep_restrictions: bool = False,
    ) -> LogicalResponse:
        """Create or update the data at a path. Retries are idempotent.

        ignore_unknown: warn about an unknown parameter instead of failing, as Vault does. A misspelled one still fails.
        keep_restrictions: raise FailedPrecondition instead of resetting a stored restriction that `data` omits.

        client.logical.write("secret/data/myapp/db", {"data": {"username": "admin"}})
        """
        return self._run(logical.write(path, data, ignore_unknown=ignore_unknown, keep_restrictions=keep_restrictions))

    def patch(
        self, path: str, data: Mapping[str, Any] | None = None, *, ignore_unknown: bool = False
    ) -> LogicalResponse:
        """Update part of the data at a path. `ignore_unknown` is as in `write`.

        client.logical.patch("secret/data/myapp/db", {"data": {"port": 5433}})
        """
        return self._run(logical.patch(path, data, ignore_unknown=ignore_unknown))

    def delete(self, path: str, data: Mapping[str, Any] | None = None) -> LogicalResponse:
        """Delete the data at a path.

        client.logical.delete("secret/data/myapp/db")
        """
        return self._run(logical.delete(path, data))
