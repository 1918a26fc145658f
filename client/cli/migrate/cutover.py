"""`holdfast migrate verify` and `holdfast migrate activate`: the steps that follow the import of a snapshot."""

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.migrate import verification
from holdfast.client.cli.migrate.acceptance import Acceptance, accepted_option
from holdfast.client.cli.migrate.snapshot_access import check_prerequisites, connect, key_options, open_file, unlock
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.local_errors import LocalError


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="Address of Vault's active node. Default: VAULT_ADDR.")
@click.option(
    "--snapshot",
    "file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="The imported snapshot. With it, verification is much faster and detects every change in Vault.",
)
@key_options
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
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.verification.stores import ClusterStore

    if file is not None:
        check_prerequisites(key_files, seal_config)
    elif key_files or seal_config:
        raise LocalError("-unseal-key-file and -seal-config require -snapshot.")
    line, acceptance = ProgressLine(), Acceptance(accepted)
    with ExitStack() as stack:
        stack.callback(line.end)
        vault = stack.enter_context(verification.connect_to_vault(app, source, line))
        client = stack.enter_context(connect(app) if file else app.without_vault_variables().quiet_client())
        barrier = None
        if file is not None:
            stream = stack.enter_context(open_file(file))
            barrier = stack.enter_context(unlock(app, stream, key_files, seal_config, line))
        consul = stack.enter_context(connect_to_consul(app, barrier, line.print_message))
        result = verification.run_verification(client, vault, barrier, concurrency, line, consul)
        findings = [] if accepted is None else acceptance.select_findings(ClusterStore(client).read_findings())
    differences = acceptance.select_differences(result.differences)
    facts, text = verification.describe_result(result, with_snapshot=file is not None)
    fields, paragraphs = acceptance.describe()
    app.show(facts | fields, lambda: "\n\n".join((text, *paragraphs)))
    return EXIT_REMOTE if findings or differences else 0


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
