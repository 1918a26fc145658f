"""Starts a plugin only to complete its handshake. It gets no call, so it has no configuration and no storage."""

from functools import partial

from msgspec.structs import replace

from holdfast.common.path_threads import run_for_path
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.connection import Connection
from holdfast.core.plugin_host.process import NO_DIRECTORY, Executable, Settings
from holdfast.proto.errors import FailedPrecondition

_PROTOCOL_MIN = 5
_METADATA_MODE = "VAULT_PLUGIN_METADATA_MODE=true"
"""Lets a plugin on the older protocol start without the wrapping token from which it gets its TLS certificate."""


async def check_handshake(settings: Settings | None, entry: Entry) -> None:
    """Raise FailedPrecondition unless this node can start a plugin, and supports its protocol."""
    if settings is None:
        raise FailedPrecondition(NO_DIRECTORY)
    try:
        executable = await run_for_path(("plugins", settings.directory), partial(Executable, settings, entry))
    except OSError as error:
        raise FailedPrecondition(f"cannot load the file {entry.command} ({error.strerror}): install it again") from None
    try:
        if await _negotiate(settings, entry, executable) >= _PROTOCOL_MIN:
            return
    except FailedPrecondition:
        await _negotiate(settings, replace(entry, env=(*entry.env, _METADATA_MODE)), executable)
    raise FailedPrecondition(
        f"the plugin {entry.name} uses Vault's older plugin protocol (version 4 or earlier, without AutoMTLS), which"
        " Holdfast does not support: rebuild it with a current version of Vault's SDK"
    )


async def _negotiate(settings: Settings, entry: Entry, executable: Executable) -> int:
    connection = Connection(settings, entry, on_failure=lambda: None)
    try:
        await connection.start(executable)
        return connection.protocol_version
    finally:
        await connection.cleanup()
