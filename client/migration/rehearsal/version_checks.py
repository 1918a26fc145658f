"""Checks the source's version: whether it is tested, whether there is a way back, and the logins that it allows."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from holdfast.client.migration.accepted import make_id
from holdfast.client.migration.rehearsal.coverage import Coverage, Outcome, Status
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import Namespace
from holdfast.common.migration.findings import Finding, Severity
from holdfast.common.migration.version_table import STRICTER_LOGINS, StricterLogin
from holdfast.common.migration.versions import Version

VERSION = "version"

_UNTESTED_FIX = "Upgrade Vault to a tested version first, or try it with a copy of Vault."
_NO_ROLLBACK_FIX = "Accept this only if you can do without a rollback to this Vault."


def check_version(version: Version, namespaces: Sequence[Namespace], coverage: Coverage) -> Iterator[Finding]:
    """Yield what follows from the source's version. Call it after the replay."""
    if problem := version.import_warning:
        yield Finding(Severity.UNVERIFIED, VERSION, "import", problem, make_id(VERSION, "import"), _UNTESTED_FIX)
    if problem := version.rollback_refusal:
        yield Finding(Severity.DIFFERENT, VERSION, "rollback", problem, make_id(VERSION, "rollback"), _NO_ROLLBACK_FIX)
    elif problem := version.rollback_warning:
        yield Finding(Severity.UNVERIFIED, VERSION, "rollback", problem, make_id(VERSION, "rollback"), _UNTESTED_FIX)
    used = coverage.used_roles
    for change in STRICTER_LOGINS:
        if not version.predates(change.since):
            continue
        problem = f"Holdfast rejects {change.login}, which {version} may accept"
        for path in _find_roles(change, namespaces):
            if path in used:
                coverage.roles[path] = Outcome(Status.DIFFERENT, problem)
            level = Severity.DIFFERENT if path in used else Severity.UNVERIFIED
            yield Finding(level, VERSION, path, problem, make_id(VERSION, path, change.login), change.fix)


def _find_roles(change: StricterLogin, namespaces: Sequence[Namespace]) -> Iterator[str]:
    for namespace in namespaces:
        for mount in namespace.find_mounts("auth"):
            for name in mount.records.names("role/") if mount.type in change.methods else ():
                with suppress(*DECODING_ERRORS):  # the import reports it
                    if change.applies(mount.records.json(f"role/{name}")):
                        yield f"{namespace.path}{mount.api_path}role/{name}"
