"""`sys/kv/copy` and `sys/kv/move`: transfer secrets with their history and restrictions.

The caller needs the rights of the requests that would read everything at the source, create it at the destination and,
for a move, delete it at the source. The destination's records are then written directly, which keeps version numbers
and times. The source is deleted by the ordinary handler, so purge protection keeps it recoverable.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from holdfast.core.plugin import Field, HandlerContext, Operation, Response, StorageView, Text
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.internal.delegation import AuthorizedRequest, Delegate
from holdfast.core.plugin.requester import requester_of
from holdfast.engines.kv import effects
from holdfast.engines.kv.bulk import (
    PAGE,
    KvMount,
    Page,
    Result,
    attribute_parameters,
    authorize,
    authorize_write,
    find_mount,
    parse_path,
    settings_parameters,
    unlistable_folder,
    walk_as_caller,
)
from holdfast.engines.kv.confinement import CheckReplication, check_confinement
from holdfast.engines.kv.contents import Content
from holdfast.engines.kv.last_access import copy_access_date
from holdfast.engines.kv.listing.folder_walk import Cursor
from holdfast.engines.kv.records import (
    DELETED,
    SECRET_ID_BYTES,
    not_found,
    put_metadata,
    read_content,
    read_settings,
    remove_overdue,
    version_data_key,
    with_own_limit,
)
from holdfast.engines.kv.resource_policy import load_policy
from holdfast.engines.kv.rotation.rotators import PASSWORD, find_rotator
from holdfast.engines.kv.rotation.state import Rotation, delete_rotation, load_rotation, save_rotation
from holdfast.engines.kv.secret import (
    DEFAULT_ATTRIBUTES,
    MAX_VERSIONS_DEFAULT,
    MAX_VERSIONS_LIMIT,
    MountSettings,
    Secret,
)
from holdfast.engines.kv.unversioned import decode_unversioned
from holdfast.engines.kv.versions import arn_suffix
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
)

TRANSFER: Mapping[str, Field] = {
    "source": Text('The path of a secret, including its mount, or of a folder if it ends in "/".', required=True),
    "destination": Text(
        'The new path, including its mount. If it ends in "/", it is the folder that receives the secrets.',
        required=True,
    ),
    **PAGE,
}

_WRITE_BYTES_MAX = (2048 - 64) * 1024
"""The 2 MiB of one batch, less a reserve for the request's preconditions and its recorded response."""

_PRECONDITION_BYTES = 256
"""An upper bound for the precondition on one version's record."""

_TOO_LARGE = (
    "the secret is too large to copy or move atomically: its versions may total about 1.9 MiB. Destroy old versions"
    " with `holdfast kv destroy -versions=N,...` and retry, or write only its current value to the destination with"
    " `holdfast kv put`"
)


class TransferHandler:
    """The handler of `sys/kv/move` or, if `moves` is false, of `sys/kv/copy`."""

    def __init__(self, check_replication: CheckReplication, *, moves: bool) -> None:
        self._check_replication = check_replication
        self._moves = moves

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002  (a handler)
        """Transfer one secret, or one page of a folder."""
        delegate = ctx.delegate
        assert delegate is not None, "the operation declares `delegates`"
        with delegate.attempt() as discard:
            source, source_name = await _locate(ctx, delegate, "source")
            destination, destination_name = await _locate(ctx, delegate, "destination")
            transfer = _Transfer(ctx, delegate, source, destination, moves=self._moves)
            self._check_mounts(ctx, source, destination)
            if _is_folder(source_name):
                page = await transfer.folder(source_name, destination_name)
                results, cursor = page.results, page.next
            else:
                name = destination_name + (source_name.rpartition("/")[2] if _is_folder(destination_name) else "")
                results, cursor = [await transfer.secret(source_name, name)], ""
            if ctx.data["preview"]:
                discard()
        return Response(data={"results": results, "preview": ctx.data["preview"], "next": cursor})

    def _check_mounts(self, ctx: HandlerContext, source: KvMount, destination: KvMount) -> None:
        """Raise FailedPrecondition if the destination mount cannot keep the source's history or restrictions."""
        if source == destination:
            return
        if source.versioned and not destination.versioned:
            raise FailedPrecondition(
                "the destination is a KV version 1 mount, which cannot store history and metadata: run `holdfast kv"
                " enable-versioning` on it first"
            )
        check_confinement(self._check_replication, ctx.scope, source, destination, is_disabled=False)


async def _locate(ctx: HandlerContext, delegate: Delegate, parameter: str) -> tuple[KvMount, str]:
    """Return the mount of the path in a parameter, and the rest of the path."""
    path = parse_path(ctx, parameter)
    if (mount := await find_mount(ctx, delegate, path)) is None:
        raise NotFound(f"the {parameter} is not in a KV mount of this namespace that the token can use")
    return mount, path[len(mount.path) :]


def _is_folder(name: str) -> bool:
    return not name or name.endswith("/")


class _Transfer:
    """One request's transfers from one mount to another, or to the same one. Names are relative to their mounts."""

    def __init__(
        self, ctx: HandlerContext, delegate: Delegate, source: KvMount, destination: KvMount, *, moves: bool
    ) -> None:
        self._ctx = ctx
        self._delegate = delegate
        self._source = source
        self._destination = destination
        self._moves = moves

    async def folder(self, source: str, destination: str) -> Page:
        """Transfer one page of the secrets at any depth below a folder."""
        if not _is_folder(destination):
            raise InvalidArgument('the source is a folder, so the destination must end in "/" too', field="destination")
        start = Cursor.parse(self._ctx.data["after"], 1)
        self._check_outside(source, destination)
        await authorize(self._delegate, Operation.LIST, self._source, "metadata", source)

        async def positions() -> AsyncGenerator[Cursor]:
            mount = self._source
            async for name in walk_as_caller(self._ctx, self._delegate, mount, mount.view, source, start.name):
                yield Cursor(0, name)

        async def process(position: Cursor) -> Result | None:
            if position.name.endswith("/"):
                raise unlistable_folder()
            secret = await self._source.secret(source + position.name)
            if secret is None or secret.gone(self._ctx.now):
                return None
            self._check_outside(source, destination + position.name)
            return await self.secret(source + position.name, destination + position.name)

        def describe_failure(position: Cursor, error: HoldfastError) -> Result:
            paths = self._paths(source + position.name, destination + position.name)
            return {**paths, "status": "failed", "reason": error.reason, "error": error.message}

        page = Page(self._delegate, start, self._ctx.data["limit"])
        await page.fill(positions(), process, describe_failure)
        return page

    async def secret(self, source: str, destination: str) -> Result:
        """Transfer one secret."""
        await authorize(self._delegate, Operation.READ, self._source, "metadata", source)
        secret = await self._source.secret(source)
        if secret is None or secret.gone(self._ctx.now):
            raise not_found()
        result = {**self._paths(source, destination), "versions": len(secret.stored_versions()), "notes": []}
        transferred = await self._with_mount_defaults(secret.with_version_ids()) if self._source.versioned else secret
        if secret.deleted is not None:
            if self._moves and await self._is_copied(source, secret, destination, transferred):
                return {**result, "status": "unchanged"}  # an earlier move left it recoverable
            raise FailedPrecondition(
                "the secret is deleted and can still be recovered: recover it first, or purge it", details=DELETED
            )
        contents = await self._read_versions(source, secret)
        if (self._source, source) == (self._destination, destination):
            raise InvalidArgument("the destination is the same as the source: choose another path", field="destination")
        if not self._moves and await self._is_copied(source, secret, destination, transferred):
            return {**result, "status": "unchanged"}
        await self._authorize_creation(destination, transferred, contents)
        rotation = await load_rotation(self._source.view, secret)
        await self._authorize_resource_policy(source, destination, secret)
        deletion = await self._authorize_removal(source, destination, secret, rotation) if self._moves else None
        with self._within_one_write(len(contents)):
            if deletion is not None:
                await self._move(source, destination, secret, transferred, rotation)
                await deletion.run()
            else:
                await self._write(source, destination, secret, replace(transferred, rotates=False, promised=""))
        notes = await self._notes(rotation)
        return {**result, "status": "moved" if self._moves else "copied", "notes": notes}

    def _paths(self, source: str, destination: str) -> Result:
        return {"source": self._source.path + source, "destination": self._destination.path + destination}

    def _check_outside(self, source_folder: str, destination: str) -> None:
        """Raise InvalidArgument for a destination where the walk through the source would find the secrets again."""
        if self._source == self._destination and destination.startswith(source_folder):
            raise InvalidArgument(
                "the destination is inside the source folder: use a temporary folder outside it", field="destination"
            )

    # Authorization

    async def _read_versions(self, name: str, secret: Secret) -> dict[int, Content]:
        """Return the plaintext of all stored versions. Stop reading as soon as they cannot fit in one write."""
        contents, total_bytes = {}, 0
        for number in secret.stored_versions():
            contents[number] = await self._read(name, secret, number)
            total_bytes += len(contents[number].stored)
            if total_bytes > _WRITE_BYTES_MAX:
                raise InvalidArgument(_TOO_LARGE)
        return contents

    async def _read(self, name: str, secret: Secret, number: int) -> Content:
        """Return a version's plaintext. A deleted or disabled version also needs the right to make it readable."""
        delegate, source, version = self._delegate, self._source, secret.versions[number]
        await asyncio.sleep(0)
        if version.deleted(self._ctx.now):
            await authorize(delegate, Operation.UPDATE, source, "undelete", name, {"versions": [number]})
        if version.attributes.disabled:
            await authorize(
                delegate, Operation.UPDATE, source, "attributes", name, {"version": number, "enabled": True}
            )
        selector = {} if number == secret.current else {"version": number}
        read = await authorize(delegate, Operation.READ, source, "data", name, selector)
        return await read_content(read.ctx, read.view, secret.with_attributes(number, DEFAULT_ATTRIBUTES), number)

    async def _authorize_creation(self, name: str, secret: Secret, contents: Mapping[int, Content]) -> None:
        """Authorize writing each version and the settings. Raise AlreadyExists if the path is taken."""
        delegate, destination = self._delegate, self._destination
        for number, content in contents.items():
            await asyncio.sleep(0)
            await authorize_write(delegate, destination, name, content, _version_parameters(secret, number), cas=0)
        if (settings := settings_parameters(secret)) or not contents:
            write = await authorize(delegate, Operation.UPDATE, destination, "metadata", name, settings)
            await effects.authorize_metadata_changes(write.ctx, None)
        existing = await destination.secret(name)
        if existing is not None and not existing.gone(self._ctx.now):
            raise AlreadyExists("a secret already exists at the destination: delete it, or choose another path")
        if existing is not None:
            await remove_overdue(self._ctx, destination.view, name, existing)

    async def _authorize_resource_policy(self, source: str, destination: str, secret: Secret) -> None:
        """Authorize the transfer of a secret's resource policy, if it has one."""
        policy = await load_policy(self._source.view, secret)
        if policy is not None:
            delegate, route = self._delegate, "resource-policy"
            await authorize(delegate, Operation.READ, self._source, route, source)
            await authorize(
                delegate, Operation.UPDATE, self._destination, route, destination, {"policy": policy.decode()}
            )

    async def _authorize_removal(
        self, source: str, destination: str, secret: Secret, rotation: Rotation | None
    ) -> AuthorizedRequest:
        """Authorize what only a move does: transferring the rotation, and the deletion that is returned."""
        delegate, mount = self._delegate, self._source
        if rotation is not None:
            await authorize(delegate, Operation.READ, mount, "rotation", source)
            if rotation.version_id or secret.promised:
                raise FailedPrecondition("the secret is being rotated: wait for the rotation to finish, or cancel it")
            await authorize(
                delegate, Operation.UPDATE, self._destination, "rotation", destination, _rotation_parameters(rotation)
            )
            if rotation.enabled:
                await self._check_rotator(rotation.rotator)
        immediately = {"recovery_window": 0} if mount.versioned else {}
        return await authorize(delegate, Operation.DELETE, mount, "metadata", source, immediately)

    async def _check_rotator(self, name: str) -> None:
        """Raise unless the destination mount has a rotator that can take over from the source mount's."""
        new = await find_rotator(self._destination.view, name)
        try:
            old = await find_rotator(self._source.view, name)
        except InvalidArgument:  # it was deleted
            return
        if new.type == PASSWORD and old.type != PASSWORD:
            raise FailedPrecondition(
                "the destination mount's rotator with this name changes only the stored password, which would then stop"
                " working: cancel the rotation, move the secret, and configure its rotation with a suitable rotator"
            )

    # Records

    @contextmanager
    def _within_one_write(self, versions: int) -> Iterator[None]:
        """Raise InvalidArgument if the writes in this context make the request too large to be committed."""
        try:
            yield
        except InvalidArgument as error:
            if error.field != "data":
                raise
            raise InvalidArgument(_TOO_LARGE) from None
        if self._delegate.written_bytes + versions * _PRECONDITION_BYTES > _WRITE_BYTES_MAX:
            raise InvalidArgument(_TOO_LARGE)

    async def _with_mount_defaults(self, secret: Secret) -> Secret:
        """Return the secret with the restrictions that it inherits from the source mount, but not from the other."""
        old = await read_settings(self._source.view, vault_mode=self._ctx.vault_mode)
        new = await read_settings(self._destination.view, vault_mode=self._ctx.vault_mode)
        versions = _inherited(secret.max_versions, _max_versions(old, secret), _max_versions(new, secret))
        limit = {} if versions == secret.max_versions else {"max_versions": versions}
        lifetime_s = secret.delete_version_after_s
        return secret.with_settings(
            **await with_own_limit(limit, self._destination.view),
            cas_required=secret.cas_required or (old.cas_required and not new.cas_required),
            delete_version_after_s=_inherited(
                lifetime_s, old.lifetime_s_for(lifetime_s), new.lifetime_s_for(lifetime_s)
            ),
        )

    async def _is_copied(self, source: str, secret: Secret, destination: str, transferred: Secret) -> bool:
        """Return whether the destination holds an unchanged copy of the secret, as after an interrupted copy.

        Return False if the caller may neither create nor describe the destination, so that it learns nothing about it.
        """
        ctx, route = self._ctx, self._destination.route
        if not (
            await ctx.allows(Operation.CREATE, "/" + route("data", destination))
            or await ctx.allows(Operation.READ, "/" + route("metadata", destination))
        ):
            return False
        existing = await self._destination.secret(destination)
        if existing is None or existing.deleted is not None:
            return False
        if (existing.created, existing.versions) != (transferred.created, transferred.versions):
            return False
        for number in secret.stored_versions():
            original = await _stored_data(self._source, source, secret, number)
            if await _stored_data(self._destination, destination, existing, number) != original:
                return False
        return True

    async def _write(self, source: str, destination: str, secret: Secret, transferred: Secret) -> Secret:
        """Store the secret's records at the destination under a new id, and return the metadata that was stored."""
        old, new = self._source.view, self._destination.view
        if not self._destination.versioned:
            new.put(f"meta/{destination}", await _required(old, f"meta/{source}"))
            return transferred
        transferred = replace(transferred, id=self._ctx.random_bytes(SECRET_ID_BYTES).hex(), arrived=self._ctx.now)
        await put_metadata(new, destination, None, transferred)
        if secret.guarded:
            new.put(f"policy/{transferred.id}", await _required(old, f"policy/{secret.id}"))
        for number in secret.stored_versions():
            new.put(version_data_key(transferred, number), await _stored_data(self._source, source, secret, number))
        return transferred

    async def _move(
        self, source: str, destination: str, secret: Secret, transferred: Secret, rotation: Rotation | None
    ) -> None:
        """Store the secret at the destination, and hand its rotation over. The source still has to be deleted."""
        old, new = self._source.view, self._destination.view
        if rotation is not None:
            delete_rotation(old, secret.id, rotation)
            await put_metadata(old, source, secret, replace(secret, rotates=False))
        moved = await self._write(source, destination, secret, transferred)
        await copy_access_date(old, secret, new, moved)
        if rotation is not None:
            rotation = replace(rotation, requester=requester_of(self._ctx))
            save_rotation(new, moved.id, None, _with_path(rotation, destination, secret, moved))

    async def _notes(self, rotation: Rotation | None) -> list[str]:
        old, new = await read_settings(self._source.view), await read_settings(self._destination.view)
        notes = []
        if rotation is not None and not self._moves:
            notes.append("the copy is not rotated, because two secrets cannot rotate one credential")
        if self._moves and old.purge_protection:
            notes.append(
                "the source mount has purge protection, so the old path is taken until its recovery window ends"
            )
        if new.recovery_window_s < old.recovery_window_s:
            notes.append("the destination mount has a shorter recovery window than the source mount")
        if new.delete_version_after_s and not old.delete_version_after_s:
            notes.append("the destination mount has delete_version_after, so new versions will be deleted on schedule")
        return notes


def _max_versions(settings: MountSettings, secret: Secret) -> int:
    return MAX_VERSIONS_LIMIT if settings.azure_vault else settings.versions_for(secret) or MAX_VERSIONS_DEFAULT


def _inherited(own: int, at_source: int, at_destination: int) -> int:
    """Return a secret's new setting, given the values that are in effect for its own setting in each mount."""
    return own if at_source == at_destination else at_source


def _version_parameters(secret: Secret, number: int) -> dict[str, Any]:
    """Return the parameters of data/<path> that give a new version the attributes and labels of this one."""
    labels = [label for label, labelled in secret.stages.items() if labelled == number]
    return attribute_parameters(secret.versions[number].attributes) | ({"stages": labels} if labels else {})


def _rotation_parameters(rotation: Rotation) -> dict[str, Any]:
    """Return the parameters of rotation/<path> that configure this rotation."""
    names = ("rotator", "after_days", "schedule", "window_hours")
    return {"immediately": False} | {name: value for name in names if (value := getattr(rotation, name))}


def _with_path(rotation: Rotation, path: str, before: Secret, after: Secret) -> Rotation:
    """Return the rotation of a moved secret. The rotator must be told the new path or ARN."""
    arn_end = f":{rotation.path}-{arn_suffix(before.id)}"
    known_as = path
    if rotation.known_as.endswith(arn_end):
        known_as = f"{rotation.known_as.removesuffix(arn_end)}:{path}-{arn_suffix(after.id)}"
    return replace(rotation, path=path, known_as=known_as)


async def _stored_data(mount: KvMount, name: str, secret: Secret, number: int) -> bytes:
    """Return a version's data as it is stored, which may be encrypted with a transit key."""
    if secret.id:
        return await _required(mount.view, version_data_key(secret, number))
    return decode_unversioned(await _required(mount.view, f"meta/{name}")).data


async def _required(view: StorageView, key: str) -> bytes:
    record = await view.get(key)
    if record is None:
        raise MissingRecord("a secret's record is missing although its metadata exists")
    return record
