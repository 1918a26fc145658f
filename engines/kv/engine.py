"""The KV engine: its paths and version handlers. `records.py` describes the storage layout.

Handlers take time and randomness only from the context, because they may be retried after a conflict.
"""

import dataclasses
from collections.abc import AsyncIterator, Mapping, Sequence

from holdfast.common import json_worker
from holdfast.common.json_codec import is_expensive_value
from holdfast.core.plugin import (
    Engine,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.attention import RecordCheck
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import with_effects
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.helpers.due_index import DUE
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.internal.secret_facts import SecretFacts
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.usage import Measure, UsageContext
from holdfast.engines.kv import effects
from holdfast.engines.kv.attention import SECRETS_CHECK, inspect_rotation
from holdfast.engines.kv.attribution import attributed, without_deletions
from holdfast.engines.kv.backups import RESTORE, back_up, restore
from holdfast.engines.kv.batch_reads import read_batch
from holdfast.engines.kv.data_writes import patch_data, write_attributes, write_data, write_stages
from holdfast.engines.kv.details import read_with_details, select_version_to_read
from holdfast.engines.kv.fields import (
    ATTRIBUTES,
    DELETION,
    DETAILED,
    DETAILED_PAGE,
    METADATA,
    MOUNT_SETTINGS,
    PATCH,
    PURGING,
    READ,
    SETTINGS_PATCH,
    STAGES,
    SUBKEYS,
    VAULT_OPTIONS,
    VERSION_SELECTOR,
    VERSIONS,
    WRITE,
)
from holdfast.engines.kv.importing import IMPORT, IMPORT_ALL, import_secrets, import_versions
from holdfast.engines.kv.listing.detailed import EXCLUDE_DELETED, DetailedLister
from holdfast.engines.kv.listing.search import SEARCH, SearchingLister
from holdfast.engines.kv.merge import subkeys
from holdfast.engines.kv.merging import MERGE_RULES
from holdfast.engines.kv.metadata import (
    patch_metadata,
    read_config,
    read_metadata,
    readable_custom_metadata,
    write_config,
    write_metadata,
)
from holdfast.engines.kv.records import (
    PURGE,
    CachedSecret,
    decode_secret,
    drop,
    load,
    load_for_update,
    metadata_key,
    not_found,
    read_as_stored,
    read_settings,
    read_version,
    store,
)
from holdfast.engines.kv.recovery import (
    PERIOD_S,
    check_may_destroy,
    delete_secret,
    purge_due,
    purge_secret,
    recover_secret,
    with_recovery_info,
)
from holdfast.engines.kv.resource_policy import Denials, check_policy, find_denials
from holdfast.engines.kv.resource_policy_paths import RESOURCE_POLICY_PATHS, diagnose_policies
from holdfast.engines.kv.responses import version_metadata
from holdfast.engines.kv.restore.erasures import record_erasure
from holdfast.engines.kv.rotation.after_restore import declare_rotated_secrets
from holdfast.engines.kv.rotation.creations import ROTATIONS
from holdfast.engines.kv.rotation.databases import Databases
from holdfast.engines.kv.rotation.paths import ROTATION_PATHS
from holdfast.engines.kv.rotation.random_password import RULES, random_password
from holdfast.engines.kv.rotation.rotators import INVENTORY
from holdfast.engines.kv.rotation.runner import BuildArn, Services, rotate_due
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.snapshot_import import UNVERSIONED_IMPORT_PATH, VERSIONED_IMPORT_PATH
from holdfast.engines.kv.unversioned import UnversionedEngine
from holdfast.proto.errors import InvalidArgument, NotFound

PLAIN, VERSIONED = "1", "2"
"""The values of the mount option `version`. The default is versioned."""

VERSIONED_SECRETS = "versioned secrets"
"""The label of this engine's paths (`PathSpec.serves`). Typed APIs require it, so they reach only KV version 2 mounts.
"""

_EMPTY_RESPONSE = Response()


class KvEngine:
    """The engine for versioned secrets. All state is in the storage view.

    databases: changes database passwords during rotation.
    build_arn: returns the ARN that a rotation function receives.
    """

    help = "Versioned secrets, compatible with Vault's KV version 2."
    inventory = INVENTORY
    layout = Layout(
        ObjectKind("secret", "meta/", ""),
        ObjectKind("rotator", "rotators/"),
        ObjectKind("configuration", "config"),
        derived=("versions/", "accessed/", "purge/", "ends", "retained/"),
    )
    merge_rules = MERGE_RULES
    creations = ROTATIONS
    attention = (
        RecordCheck("rotation/", inspect_rotation),
        dataclasses.replace(SECRETS_CHECK, applies=lambda options: _version_of(options) != PLAIN),
    )
    period_s = PERIOD_S
    work_folders = (DUE, PURGE)

    def __init__(self, databases: Databases | None = None, build_arn: BuildArn | None = None) -> None:
        self._services = Services(databases, build_arn)
        self.external_state = ExternalState(rotated=(declare_rotated_secrets(databases),))

    @property
    def type(self) -> str:
        return "kv"

    def paths(self) -> Sequence[PathSpec]:
        return (*_SERVING, VERSIONED_IMPORT_PATH)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Rotate secrets that are due, and purge deleted secrets whose recovery window has expired."""
        return await rotate_due(context, view, self._services) or await purge_due(context, view)

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report resource policies that a write would now reject."""
        return diagnose_policies(view)

    async def restriction(self, ctx: HandlerContext, view: StorageView) -> Denials | None:
        """Return the part of a secret's resource policy that covers a request, for access analysis."""
        if "path" not in ctx.fields or not any(declared.effect in effects.AWS_ACTIONS for declared in ctx.effects):
            return None
        secret = decode_secret(await view.get(metadata_key(ctx)))
        return None if secret is None or secret.gone(ctx.now) else await find_denials(ctx, view, secret)

    async def secret_facts(self, view: StorageView, name: str) -> SecretFacts | None:
        """Describe a secret of either version for an access review. None if it is deleted, or never had a value."""
        secret = decode_secret(await view.get(f"meta/{name}"))
        if secret is None or secret.deleted is not None or not secret.versions:
            return None
        return SecretFacts(secret.arrived or secret.created, secret.last_written, secret.guarded)

    def name_folders(self, pattern: str) -> Sequence[str]:
        """Return the storage folder of the secrets, for case-insensitive lookups."""
        return ("meta",) if pattern.endswith("{path...}") else ()

    async def usage(self, context: UsageContext, view: StorageView) -> AsyncIterator[tuple[Measure, int]]:  # noqa: ARG002
        """Count the secrets."""
        yield Measure.SECRETS, await context.count("meta")

    def check_options(self, options: Mapping[str, str]) -> None:
        """Raise InvalidArgument for unsupported mount options."""
        if not options.keys() <= {"version"}:
            raise InvalidArgument("the kv engine accepts only the option version", field="options")
        if options.get("version", VERSIONED) not in (PLAIN, VERSIONED):
            raise InvalidArgument(
                'version must be "2" for versioned secrets or "1" for unversioned secrets', field="options"
            )

    def check_change(self, before: Mapping[str, str], after: Mapping[str, str]) -> None:
        """Raise InvalidArgument if the new options disable versioning, which would lose versions."""
        if (_version_of(before), _version_of(after)) == (VERSIONED, PLAIN):
            raise InvalidArgument("versioning cannot be disabled: enable another mount with version=1", field="options")

    def variant(self, options: Mapping[str, str]) -> Engine:
        """Return the engine that serves a mount with these options."""
        return _PLAIN_ENGINE if _version_of(options) == PLAIN else self


_PLAIN_ENGINE = UnversionedEngine(UNVERSIONED_IMPORT_PATH)


def _version_of(options: Mapping[str, str]) -> str:
    return options.get("version", VERSIONED)


async def read_data(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a version's data and metadata. The data is None if the version is deleted or destroyed."""
    if ctx.data["details"]:
        return await _READ_WITH_DETAILS(ctx, view)
    cached = await view.parsed(metadata_key(ctx), CachedSecret)
    secret, number = _version_of_secret(cached.secret, ctx)
    if secret.guarded:
        await check_policy(ctx, view, secret)
    if ctx.data["version_id"] or ctx.data["stage"]:
        number = await select_version_to_read(ctx, secret)
    if not secret.readable(number, ctx.now):
        return cached.respond(number, None)
    read = read_as_stored if ctx.as_stored else read_version
    return cached.respond(number, await read(ctx, view, secret, number))


async def delete_latest(ctx: HandlerContext, view: StorageView) -> Response:
    """Soft-delete the current version, if there is one."""
    secret = await load_for_update(ctx, view)
    if secret is not None and (live := _live_versions(ctx, secret, [secret.current])):
        await store(ctx, view, secret, _with_deleted(ctx, secret, live))
    return _EMPTY_RESPONSE


async def delete_versions(ctx: HandlerContext, view: StorageView) -> Response:
    """Soft-delete versions."""
    numbers = ctx.data["versions"]
    secret = await load_for_update(ctx, view)
    if secret is not None:
        await store(ctx, view, secret, _with_deleted(ctx, secret, _live_versions(ctx, secret, numbers)))
    return _EMPTY_RESPONSE


def _with_deleted(ctx: HandlerContext, secret: Secret, numbers: Sequence[int]) -> Secret:
    return attributed(ctx, secret.with_deleted(numbers, ctx.now), ctx.operation.value, deleted=numbers)


def _live_versions(ctx: HandlerContext, secret: Secret, numbers: Sequence[int]) -> list[int]:
    return [number for number in numbers if (version := secret.versions.get(number)) and version.readable(ctx.now)]


async def undelete_versions(ctx: HandlerContext, view: StorageView) -> Response:
    """Restore soft-deleted versions."""
    numbers = ctx.data["versions"]
    secret = await load_for_update(ctx, view)
    if secret is not None:
        changed = secret.with_undeleted(numbers, ctx.now, await read_settings(view, vault_mode=ctx.vault_mode))
        await store(ctx, view, secret, attributed(ctx, without_deletions(changed, numbers), "undelete"))
    return _EMPTY_RESPONSE


async def destroy_versions(ctx: HandlerContext, view: StorageView) -> Response:
    """Permanently remove the data of versions."""
    numbers = ctx.data["versions"]
    secret = await load_for_update(ctx, view)
    if secret is not None:
        await check_may_destroy(ctx, view)
        changed, destroyed = secret.with_destroyed(numbers)
        await store(ctx, view, secret, changed)
        drop(view, secret, destroyed)
        pruned = [number for number in numbers if 0 < number < secret.newest and number not in secret.versions]
        written = [secret.versions[number].created for number in destroyed]
        if pruned:  # snapshots may still have them
            written.append(secret.written_by(max(pruned)))
        if written:
            await record_erasure(view, ctx.fields["path"], max(written), ctx.now)
    return _EMPTY_RESPONSE


async def read_subkeys(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the keys in a version's data, without their values."""
    secret, number = await _load_requested_version(ctx, view)
    names = None
    if secret.readable(number, ctx.now):
        data = await read_version(ctx, view, secret, number)
        names = await json_worker.run_if(is_expensive_value(data), subkeys, data, ctx.data["depth"])
    return Response(data={"subkeys": names, "metadata": version_metadata(secret, number)})


async def secret_exists(ctx: HandlerContext, view: StorageView) -> bool:
    """Return whether the secret exists, even if all its versions are deleted."""
    return await view.get(metadata_key(ctx)) is not None


async def _load_requested_version(ctx: HandlerContext, view: StorageView) -> tuple[Secret, int]:
    return _version_of_secret(await load(ctx, view), ctx)


def _version_of_secret(secret: Secret | None, ctx: HandlerContext) -> tuple[Secret, int]:
    if secret is None or secret.gone(ctx.now):
        raise not_found()
    wanted = ctx.data["version"]
    if secret.version(wanted) is None:
        raise NotFound("the secret has no such version: it was never written, or was removed because of max_versions")
    return secret, wanted or secret.current


_READ_WITH_DETAILS = with_recovery_info(read_with_details)

_PATH = {"path": "The path of the secret, relative to the mount."}

_PUT_DATA = OperationSpec(
    with_recovery_info(write_data), "Write a new version of a secret.", WRITE, vault_fields={**WRITE, **VAULT_OPTIONS}
)
_PUT_METADATA = OperationSpec(write_metadata, "Update a secret's metadata.", METADATA)
_PUT_CONFIG = OperationSpec(write_config, "Update the mount's configuration.", MOUNT_SETTINGS)

_PATHS: tuple[PathSpec, ...] = (
    PathSpec(
        "config",
        {
            Operation.READ: OperationSpec(read_config, "Read the mount's configuration."),
            Operation.CREATE: _PUT_CONFIG,
            Operation.UPDATE: _PUT_CONFIG,
        },
        "The mount's configuration: defaults for all its secrets.",
        null_clears=True,
    ),
    PathSpec(
        "data/{path...}",
        {
            Operation.READ: OperationSpec(
                read_data,
                "Read a version of a secret, by default the current version.",
                READ,
                reads=True,
                read_batch=read_batch,
            ),
            Operation.CREATE: _PUT_DATA,
            Operation.UPDATE: _PUT_DATA,
            Operation.PATCH: OperationSpec(
                patch_data,
                "Create a new version by applying a JSON merge patch (RFC 7396) to the current version.",
                PATCH,
                vault_fields={**PATCH, **VAULT_OPTIONS},
            ),
            Operation.DELETE: OperationSpec(delete_latest, "Soft-delete the current version."),
        },
        "The data of a secret.",
        captures=_PATH,
        exists=secret_exists,
        null_clears=True,
    ),
    PathSpec(
        "delete/{path...}",
        {Operation.UPDATE: OperationSpec(delete_versions, "Soft-delete versions.", VERSIONS, frees=True)},
        "Soft-deletes versions of a secret.",
        captures=_PATH,
    ),
    PathSpec(
        "undelete/{path...}",
        {Operation.UPDATE: OperationSpec(undelete_versions, "Restore soft-deleted versions.", VERSIONS, frees=True)},
        "Restores soft-deleted versions of a secret.",
        captures=_PATH,
    ),
    PathSpec(
        "destroy/{path...}",
        {
            Operation.UPDATE: OperationSpec(
                destroy_versions, "Permanently remove the data of versions.", VERSIONS, frees=True
            )
        },
        "Permanently destroys versions of a secret.",
        captures=_PATH,
    ),
    PathSpec(
        "import",
        {
            Operation.UPDATE: OperationSpec(
                import_secrets, "Import versions of several secrets in one request.", IMPORT_ALL, serialize=False
            )
        },
        "Imports several secrets from another store. Access to this path allows writing any history for any secret.",
        sudo=True,
    ),
    PathSpec(
        "import/{path...}",
        {
            Operation.UPDATE: OperationSpec(
                import_versions, "Import versions with their original numbers and timestamps.", IMPORT
            )
        },
        "Imports versions from another store. Access to this path allows writing any history for the secret.",
        sudo=True,
        captures=_PATH,
    ),
    PathSpec(
        "metadata/{path...}",
        {
            Operation.READ: OperationSpec(
                with_recovery_info(read_metadata), "Read the metadata of a secret and its versions.", DETAILED
            ),
            Operation.CREATE: _PUT_METADATA,
            Operation.UPDATE: _PUT_METADATA,
            Operation.PATCH: OperationSpec(patch_metadata, "Update part of a secret's metadata.", SETTINGS_PATCH),
            Operation.LIST: OperationSpec(
                with_recovery_info(SearchingLister(DetailedLister("data/", effects.LIST), readable_custom_metadata)),
                "List the keys under a path, or search below it.",
                {**DETAILED_PAGE, **SEARCH, **EXCLUDE_DELETED},
                filters_list=True,
            ),
            Operation.DELETE: OperationSpec(
                with_recovery_info(delete_secret), "Delete a secret with all its versions.", DELETION
            ),
        },
        "The metadata of a secret, and the list of secrets.",
        captures=_PATH,
        exists=secret_exists,
        null_clears=True,
    ),
    PathSpec(
        "recover/{path...}",
        {Operation.UPDATE: OperationSpec(with_recovery_info(recover_secret), "Recover a deleted secret.")},
        "Recovers a deleted secret within its recovery window.",
        captures=_PATH,
    ),
    PathSpec(
        "purge/{path...}",
        {Operation.UPDATE: OperationSpec(purge_secret, "Permanently remove a secret.", PURGING, frees=True)},
        "Permanently removes a secret, bypassing its recovery window.",
        captures=_PATH,
    ),
    PathSpec(
        "backup/{path...}",
        {
            Operation.READ: OperationSpec(
                back_up, "Create a backup of a secret that only this mount can decrypt.", writes=True
            )
        },
        "Backs up a secret with all its versions.",
        captures=_PATH,
    ),
    PathSpec(
        "restore",
        {
            Operation.UPDATE: OperationSpec(
                with_recovery_info(restore), "Restore a secret from a backup to its original path.", RESTORE
            )
        },
        "Restores a secret that no longer exists from a backup.",
    ),
    *ROTATION_PATHS,
    *RESOURCE_POLICY_PATHS,
    PathSpec(
        "random-password",
        {
            Operation.UPDATE: OperationSpec(
                random_password, "Generate a random password.", RULES, serialize=False, reads=True
            )
        },
        "Generates random passwords without storing them.",
    ),
    PathSpec(
        "attributes/{path...}",
        {
            Operation.UPDATE: OperationSpec(
                with_recovery_info(write_attributes),
                "Update the attributes of a version.",
                {**VERSION_SELECTOR, **ATTRIBUTES},
            )
        },
        "The attributes of a version: whether it is enabled, its validity period, content type and tags.",
        captures=_PATH,
    ),
    PathSpec(
        "stages/{path...}",
        {
            Operation.UPDATE: OperationSpec(
                write_stages, "Attach a stage label to a version, move it, or remove it.", STAGES
            )
        },
        "Stage labels, which point to versions. A read returns the AWSCURRENT version by default.",
        captures=_PATH,
    ),
    PathSpec(
        "subkeys/{path...}",
        {
            Operation.READ: OperationSpec(
                read_subkeys,
                "Read the keys in a version, without their values.",
                SUBKEYS,
            )
        },
        "The keys of a secret, without their values.",
        captures=_PATH,
    ),
)

_SERVING = with_effects((dataclasses.replace(spec, serves=VERSIONED_SECRETS) for spec in _PATHS), effects.EFFECTS)
