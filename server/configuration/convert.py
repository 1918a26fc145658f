"""`holdfastd config convert`: writes the node.yaml that corresponds to a Vault configuration."""

import os
import textwrap
from pathlib import Path

import click

_HEADER_WIDTH = 118


@click.group("config")
def config_commands() -> None:
    """Work with configuration files.

    \b
    Example:
      holdfastd config convert /etc/vault.d/vault.hcl --output node.yaml
    """


@config_commands.command()
@click.argument("source", type=click.Path(path_type=Path))
@click.option(
    "--output",
    type=click.Path(dir_okay=False, allow_dash=True, path_type=Path),
    default="node.yaml",
    show_default=True,
    help="The file to create, or - for standard output. An existing file is not replaced.",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="The node's data folder.  [default: the path of Raft storage, or /var/lib/holdfast]",
)
def convert(source: Path, output: Path, data_dir: Path | None) -> None:
    """Convert the server configuration of Vault or OpenBao, a file or a folder, into a node.yaml.

    Each change is explained on standard error and in a comment in the file. Other storage is replaced by Raft; no data
    is copied. Variables such as VAULT_API_ADDR apply as they do for Vault. If the configuration has a restriction that
    Holdfast cannot enforce, nothing is written.

    \b
    Example:
      holdfastd config convert /etc/vault.d/vault.hcl --output node.yaml
    """
    import yaml

    from holdfast.server import config_file
    from holdfast.server.config import ConfigError

    document, changes = config_file.convert(source, data_dir=str(data_dir.absolute()) if data_dir else "")
    header = [f"Converted from {source}, with these changes:", *changes]
    comments = (textwrap.fill(line, _HEADER_WIDTH, initial_indent="# ", subsequent_indent="#   ") for line in header)
    text = "\n".join(comments) + "\n" + yaml.safe_dump(document, sort_keys=False, allow_unicode=True)
    if output == Path("-"):
        click.echo(text, nl=False)
        return
    try:
        descriptor = os.open(output, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)  # a seal's secret may be in it
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        raise ConfigError(f"{output}: cannot be created: {error.strerror}; choose another --output") from None
    click.echo("\n".join(changes), err=True)
    click.echo(f"Wrote {output}. Check it on the node with: holdfastd --config {output} --check-config")
