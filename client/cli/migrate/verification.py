"""Compares a cluster with Vault and formats the result, for the commands that verify an import."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.output.formats import plain, table
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.json_api import JsonApi
    from holdfast.client.migration.snapshot.barrier import Barrier
    from holdfast.client.migration.verification.comparison import Result
    from holdfast.client.sync import Client
    from holdfast.common.migration.findings import Finding

_OTHER_SETTINGS = (
    "ACME accounts, the EC2 access list, lease count quotas, the options of audit devices, and the settings under sys/"
    " other than mounts, policies, rate limits and CORS"
)
_NOT_COMPARED = (
    "user passwords: a password that was changed after the snapshot is not detected",
    "the credentials that engines and auth methods use for other systems: a rotate-root is not detected",
    "the current keys of AWS static roles",
    "cubbyholes and wrapped responses",
    "private keys, TOTP keys and MFA secrets",
    "the data of deleted KV versions",
    "user lockouts",
    "the settings of RabbitMQ roles",
    _OTHER_SETTINGS,
)
_NOT_COMPARED_WITH_SNAPSHOT = (
    "the cluster's copy of passwords, lockouts, private keys, TOTP and MFA secrets, cubbyholes and wrapped responses",
    "the cluster's copy of the credentials that engines and auth methods use for other systems",
    _OTHER_SETTINGS,
)


@contextmanager
def connect_to_vault(app: App, source: str, line: ProgressLine) -> Iterator[JsonApi]:
    """Yield a client for Vault. Raises LocalError unless the address leads to Vault and the token is a root token."""
    from holdfast.client.cli.migrate.sources import vault_api
    from holdfast.client.migration.verification.namespaces import look_up_root_token
    from holdfast.client.migration.verification.stores import VaultStore

    with vault_api(app, source, line.print_message) as api:
        if (vault := VaultStore(api)).is_holdfast():
            raise LocalError(f"{api.address} is Holdfast: use Vault's own address as the source.", field="source")
        look_up_root_token(vault, "VAULT_TOKEN")
        yield api


def run_verification(
    client: Client,
    vault: JsonApi,
    barrier: Barrier | None,
    concurrency: int,
    line: ProgressLine,
    consul: JsonApi | None = None,
) -> Result:
    """Compare a cluster with Vault, by way of the imported snapshot if there is one."""
    from holdfast.client.migration.preflight.attempts import check_imported_plugins
    from holdfast.client.migration.verification import checks

    def show_progress(done: int) -> None:
        line.print_message(f"Compared {done:,} objects")

    if barrier is None:
        return checks.verify_live(client, vault, concurrency=concurrency, progress=show_progress)
    result = checks.verify_cutover(
        barrier, client, vault, consul=consul, concurrency=concurrency, progress=show_progress
    )
    result.differences.extend(check_imported_plugins(client, barrier))
    return result


def describe_result(result: Result, *, with_snapshot: bool) -> tuple[dict[str, Any], str]:
    """Return the result of a verification as JSON data and as text."""
    not_compared = _NOT_COMPARED_WITH_SNAPSHOT if with_snapshot else _NOT_COMPARED
    facts = {
        "same": not result.differences,
        "compared": dict(sorted(result.compared.items())),
        "differences": [_as_json(difference) for difference in result.differences],
        "reported": [_as_json(difference) for difference in result.reported],
        "not_compared": list(not_compared),
    }
    parts = (
        table(("Kind", "Compared"), [(kind, f"{count:,}") for kind, count in sorted(result.compared.items())]),
        "\n".join(("Not compared:", *(f"  {item}" for item in not_compared))),
        format_differences("Reported by the import", result.reported),
        format_differences("Differences", result.differences) or "No differences were found.",
    )
    return facts, "\n\n".join(filter(None, parts))


def _as_json(difference: Finding) -> dict[str, str]:
    return {"kind": difference.kind, "name": difference.name, "problem": difference.reason}


def format_differences(title: str, differences: Sequence[Finding]) -> str:
    """Return a titled list, or "" if it would be empty."""
    from holdfast.client.cli.migrate.output import LINES_MAX

    lines = []
    for item in differences[:LINES_MAX]:
        lines.append(f"  {f'{item.kind} {plain(item.name)}'.strip()}: {plain(item.reason)}")
        lines += (f"      {plain(values)}" for values in item.examples)
    if len(differences) > LINES_MAX:
        lines.append(f"  and {len(differences) - LINES_MAX:,} more (use -format=json to list all)")
    return "\n".join((f"{title}: {len(differences):,}", *lines)) if differences else ""
