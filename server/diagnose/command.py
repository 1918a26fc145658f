"""`holdfastd diagnose`."""

from pathlib import Path

import click


@click.command()
@click.option(
    "--config",
    "-config",
    type=click.Path(path_type=Path),
    required=True,
    metavar="FILE",
    help="The node's configuration: node.yaml, or Vault's configuration file or folder.",
)
@click.option(
    "--format",
    "-format",
    "form",
    type=click.Choice(["table", "json", "yaml"]),
    default="table",
    show_default=True,
    help="The output format.",
)
@click.option("--production", "-production", is_flag=True, help="Also check the production checklist's settings.")
@click.pass_context
def diagnose(context: click.Context, config: Path, form: str, *, production: bool) -> None:
    """Diagnose problems with a node, before its first start or while it runs.

    Run it on the node's host as the node's user. It changes nothing. The exit code is 1 if a check failed, otherwise 0.

    \b
    Example:
      holdfastd diagnose --config /etc/holdfast/node.yaml
    """
    import os
    import time

    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # read by gRPC's C core when it is imported
    from holdfast.server.diagnose.production import check_production
    from holdfast.server.diagnose.report import diagnose as look
    from holdfast.server.diagnose.report import exit_code, render

    extra = [check_production] if production else []
    findings = look(config, now_s=time.time, extra=extra)  # noqa: TID251 - the command is where time comes in
    click.echo(render(findings, form))
    context.exit(exit_code(findings))
