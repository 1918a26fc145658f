"""Lets an engine report stored configuration that a write would now reject, or that is risky.

`sys/diagnostics` collects the findings of all mounts, and `holdfast operator diagnose` prints them. Such configuration
must still load, and must fail closed where it is a restriction.
"""

from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass
from typing import Protocol

from holdfast.common import insecure
from holdfast.core.plugin.internal.contract import HandlerContext, StorageView
from holdfast.core.plugin.records import find
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import InvalidArgument


@dataclass(frozen=True)
class Finding:
    """A problem with one stored object. Its text must not contain secrets.

    path: the object's API path, relative to the mount.
    problem: what is wrong, and what effect that has.
    remedy: what the operator should do.
    invalid: a write would reject this configuration. Otherwise the configuration is valid but risky.
    """

    path: str
    problem: str
    remedy: str
    invalid: bool = False


class Diagnoses(Protocol):
    """An engine, auth method or system mount that checks its stored configuration."""

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        """Yield the findings of one mount, without writing or contacting another server.

        ctx: has the mount's namespace, options and TTLs, the time and `compute`, but no caller or parameters.
        """
        ...


async def stored_records[R](view: StorageView, folder: str, kind: type[R]) -> AsyncIterator[tuple[str, R]]:
    """Yield the name and the decoded record of everything at any depth below a storage folder."""
    async for name in scan_tree(view, folder):
        if (record := await find(view, f"{folder}/{name}", kind)) is not None:
            yield name, record


def revalidate[R](path: str, validate: Callable[[R], object], record: R) -> list[Finding]:
    """Run a write's validation on a stored record. Return one finding if it raises InvalidArgument, otherwise none."""
    try:
        validate(record)
    except InvalidArgument as error:
        remedy = f"write it again with a valid {error.field}" if error.field else "write it again with valid values"
        return [Finding(path, error.message, remedy, invalid=True)]
    return []


def risk_findings(path: str, risks: Iterable[insecure.Risk]) -> list[Finding]:
    """Return a finding for each insecure setting of a stored object. They are failures if this node forbids them."""
    forbidden = insecure.is_forbidden()
    effect = f"; {insecure.FORBIDDEN}, so it refuses to use the setting" if forbidden else ""
    return [Finding(path, risk.problem + effect, risk.remedy, invalid=forbidden) for risk in risks]
