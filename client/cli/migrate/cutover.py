"""`holdfast migrate verify` and `holdfast migrate activate`: the steps that follow the import of a snapshot."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app, yes_option
from holdfast.client.cli.errors import EXIT_REMOTE
from holdfast.client.cli.migrate import snapshot
from holdfast.client.cli.migrate.acceptance import Acceptance, accepted_option
from holdfast.client.cli.output import plain, table
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.progress import ProgressLine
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


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="Address of Vault's active node. Default: VAULT_ADDR.")
@click.option(
    "--snapshot",
    "file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="The imported snapshot. With it, verification is much faster and detects every change in Vault.",
)
@snapshot.key_options
@accepted_option
@click.option(
    "--concurrency",
    type=click.IntRange(1, 64),
    default=8,
    show_default=True,
    metavar="NUMBER",
    help="Number of objects to compare in parallel.",
)
@pass_app
def verify(
    app: App,
    source: str,
    file: Path | None,
    key_files: Sequence[Path],
    seal_config: Path | None,
    accepted: Path | None,
    concurrency: int,
) -> int:
    """Compare an imported cluster with the running Vault.

    Compares secrets by digest, policies, entities, groups, tokens and their capabilities, leases, secret IDs, keys
    and certificates, in every namespace. If they changed in Vault after the snapshot, that is a difference. The output
    lists what is not compared, such as passwords and cubbyholes. Neither side is modified, and no secret is printed.
    What the import reported as left out or withheld is listed separately. It is a difference only if -accepted is
    given and does not list it.

    With -snapshot, which needs Vault's unseal keys, the cluster is compared with the snapshot in bulk. A second
    snapshot shows whether Vault has changed since, and only a sample of the secrets and tokens is read from Vault.
    Each node also completes the handshake of each plugin that is in use.

    The VAULT_* variables describe Vault, and the HOLDFAST_* variables describe the cluster. Both need a root token.

    Exit codes: 0 no difference, or all are accepted; 1 local error; 2 something differs or could not be compared.

    \b
    Examples:
      holdfast migrate verify -source=https://vault-1.example:8200
      holdfast migrate verify -snapshot=final.snap -format=json
    """
    from holdfast.client.cli.migrate.sources import connect_to_consul
    from holdfast.client.cli.progress import ProgressLine
    from holdfast.client.migration.verification.stores import ClusterStore

    if file is not None:
        snapshot.check_prerequisites(key_files, seal_config)
    elif key_files or seal_config:
        raise LocalError("-unseal-key-file and -seal-config require -snapshot.")
    line, acceptance = ProgressLine(), Acceptance(accepted)
    with ExitStack() as stack:
        stack.callback(line.end)
        vault = stack.enter_context(connect_to_vault(app, source, line))
        client = stack.enter_context(snapshot.connect(app) if file else app.without_vault_variables().quiet_client())
        barrier = None
        if file is not None:
            stream = stack.enter_context(snapshot.open_file(file))
            barrier = stack.enter_context(snapshot.unlock(app, stream, key_files, seal_config, line))
        consul = stack.enter_context(connect_to_consul(app, barrier, line.print_message))
        result = run_verification(client, vault, barrier, concurrency, line, consul)
        findings = [] if accepted is None else acceptance.select_findings(ClusterStore(client).read_findings())
    differences = acceptance.select_differences(result.differences)
    facts, text = describe_result(result, with_snapshot=file is not None)
    fields, paragraphs = acceptance.describe()
    app.show(facts | fields, lambda: "\n\n".join((text, *paragraphs)))
    return EXIT_REMOTE if findings or differences else 0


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


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--accept-withheld", is_flag=True, help="Activate although the import left out or disabled objects for safety."
)
@yes_option
@pass_app
def activate(app: App, *, accept_withheld: bool, yes: bool) -> None:
    """Let an imported cluster change external systems.

    Stop Vault first. The cluster then revokes the leases and rotates the passwords that became due since the snapshot,
    and issues dynamic credentials. Activation closes the import paths permanently.

    Never activate a rehearsal cluster: it would revoke credentials that Vault has renewed since the snapshot.

    \b
    Examples:
      holdfast migrate activate
      holdfast migrate activate -accept-withheld -yes
    """
    with app.without_vault_variables().client() as client:
        state = client.logical.read("sys/import").data or {}
        if state["state"] == "inactive":
            if state["withheld"] and not accept_withheld:
                raise LocalError(
                    f"the import could not carry over every restriction (findings: {state['withheld']:,}), so some"
                    " clients will be denied. Review the import's report, then pass -accept-withheld."
                )
            question = (
                f"This cluster was imported at {state['finish_time']}, and will now rotate and revoke credentials."
            )
            app.confirm(f"{question} Is Vault stopped?", yes=yes)
        response = client.logical.write("sys/import/activate")
    for warning in response.warnings:
        app.caution(warning)
    app.show(dict(response.data or {}), lambda: "Success! The cluster is activated.")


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
