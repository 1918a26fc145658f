"""Checks that this node could run every registered binary plug-in if it became the leader."""

from collections.abc import Iterator

import msgspec

from holdfast.core.plugin_host.process import find_problem
from holdfast.server.config import ConfigError
from holdfast.server.configuration import binary_plugins
from holdfast.server.diagnose.finding import Context, Finding, failed, passed, warned


def check_plugins(context: Context) -> Iterator[Finding]:
    """Check the settings, and each file against the catalog as the node last saw it while unsealed."""
    try:
        settings = binary_plugins.settings(context.config)
        entries = binary_plugins.read_manifest(context.data_dir)
    except ConfigError as error:
        yield failed("plugins.settings", str(error), "correct the node's configuration")
        return
    except OSError, msgspec.DecodeError:
        detail = f"{binary_plugins.MANIFEST} in the data folder cannot be read, so no plug-in was checked"
        yield warned("plugins.files", detail, "run this command as the node's user, or restart and unseal the node")
        return
    for entry in entries:
        label = f"{entry.kind} plug-in {entry.name} {entry.version}".strip()
        if problem := find_problem(settings, entry):
            yield failed("plugins.files", f"{label}: {problem}", "correct it before this node becomes the leader")
        else:
            yield passed("plugins.files", f"{label}: {entry.command} has the registered SHA-256")
