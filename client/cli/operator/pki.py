"""`holdfast operator pki`: the cluster CA, which signs the certificates of nodes that join with a token."""

from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.formats import pairs
from holdfast.client.local_errors import LocalError
from holdfast.common.text_files import decode_text

_PATH = "sys/cluster-ca"


@click.group("pki", cls=Group, context_settings=SETTINGS)
def pki() -> None:
    """Manage the CA that authenticates nodes.

    Once the CA's private key is imported, a new node needs only a join token.

    \b
    Example:
      holdfast operator pki import-ca -cert=certs/ca.crt -key=certs/ca.key
    """


@pki.command("import-ca", context_settings=SETTINGS)
@click.option("--cert", required=True, metavar="FILE", help="The CA's certificate (PEM).")
@click.option("--key", required=True, metavar="FILE", help="The CA's private key (PEM, unencrypted).")
@pass_app
def import_ca(app: App, cert: str, key: str) -> None:
    """Import the CA's private key into the cluster.

    The key is encrypted under the keyring and can never be exported. Any unsealed leader can then sign a new node's
    certificate. Without the key, you issue node certificates manually.

    \b
    Example:
      holdfast operator pki import-ca -cert=certs/ca.crt -key=certs/ca.key
    """
    data = {"certificate": _text(cert, "-cert"), "private_key": _text(key, "-key")}
    ca = app.write(_PATH, data)
    app.show(
        {"data": dict(ca)},
        lambda: f"The cluster can sign certificates. The CA's fingerprint is {ca['fingerprint']}.",
    )


@pki.command(context_settings=SETTINGS)
@pass_app
def show(app: App) -> None:
    """Show the imported CA.

    \b
    Example:
      holdfast operator pki show
    """
    ca = app.read(_PATH)
    app.show_data(dict(ca), lambda: pairs(ca))


@pki.command("forget-ca", context_settings=SETTINGS)
@ignored_yes_option
@pass_app
def forget_ca(app: App) -> None:
    """Remove the CA's private key from the cluster.

    Join tokens cannot be used until the key is imported again.

    \b
    Example:
      holdfast operator pki forget-ca
    """
    app.delete(_PATH)
    app.print_message("Removed the CA's private key from the cluster.")


def _text(name: str, field: str) -> str:
    try:
        return decode_text(Path(name).read_bytes(), name, LocalError)
    except OSError as problem:
        raise LocalError(f"cannot read {name}: {problem.strerror}.", field=field) from None
