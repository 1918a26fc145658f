"""`holdfast operator unseal-keys`: prints the encrypted unseal keys of a cluster that initialized itself."""

from dataclasses import asdict
from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.local_errors import LocalError
from holdfast.client.snapshot_files import read_unseal_keys


@click.command("unseal-keys", cls=Command, context_settings=SETTINGS)
@click.option("--snapshot", type=click.Path(path_type=Path), help="Read a snapshot file instead of asking a node.")
@click.option("--fingerprint", default="", help="Print only the messages for this OpenPGP fingerprint or key ID.")
@pass_app
def unseal_keys(app: App, snapshot: Path | None, fingerprint: str) -> None:
    """Print the stored, encrypted unseal keys.

    A cluster that initialized itself stores each unseal key encrypted to its holder's OpenPGP key. Reading them needs
    no token, and works on a sealed node.

    \b
    Examples:
      holdfast operator unseal-keys
      holdfast operator unseal-keys -snapshot=holdfast.hfsnap -fingerprint=3AA5C34371567BD2
    """
    if snapshot is None:
        with app.client() as client:
            stored = client.logical.read("sys/init/keys").data or {}
    else:
        stored = asdict(read_unseal_keys(snapshot))
    suffix = fingerprint.replace(" ", "").lower().removeprefix("0x")
    selected = [pair for pair in zip(stored["fingerprints"], stored["keys"], strict=True) if pair[0].endswith(suffix)]
    if not selected:
        known = ", ".join(stored["fingerprints"])
        raise LocalError(f"no unseal key is encrypted to that key. Use one of: {known}.", field="-fingerprint")
    messages = [message for _, message in selected]
    lines = [f"Unsealing needs {stored['threshold']} of these keys. Each holder decrypts one with `gpg --decrypt`.\n"]
    lines += [f"For {holder}:\n{message}" for holder, message in selected]
    data = {**stored, "fingerprints": [holder for holder, _ in selected], "keys": messages}
    app.show_data(data, lambda: "\n".join(messages if fingerprint else lines).rstrip())
