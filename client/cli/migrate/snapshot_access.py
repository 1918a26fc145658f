"""Opens a snapshot of Vault and connects to its cluster, for the commands that take a snapshot."""

import importlib.util
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App
from holdfast.client.local_errors import LocalError
from holdfast.client.system.process import disable_core_dumps

if TYPE_CHECKING:
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.snapshot.barrier import Barrier
    from holdfast.client.migration.snapshot.seals import Seal, SealConfig
    from holdfast.client.sync import Client

TIMEOUT_S = 120.0
"""How long the cluster may be unavailable, for example during a leader election."""

_CONSUL_PATH = "holdfast.consul_path"


def key_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `key_files` and `seal_config`, which `unlock` takes, and -consul-path, which it looks up."""
    key_files = click.option(
        "--unseal-key-file",
        "key_files",
        multiple=True,
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="File with Vault's unseal keys: one per line, or the output of `vault operator init`. Can be repeated.",
    )
    seal_config = click.option(
        "--seal-config",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help="For a Vault with auto-unseal: its configuration file, or a file with only the seal stanza.",
    )
    consul_path = click.option(
        "--consul-path",
        metavar="PATH",
        expose_value=False,
        callback=lambda context, _, path: context.meta.update({_CONSUL_PATH: path}),
        help="For Consul storage: the path in Vault's storage stanza. Default: that of the only Vault in the file.",
    )
    return key_files(seal_config(consul_path(command)))


def check_prerequisites(key_files: Sequence[Path], seal_config: Path | None) -> None:
    """Raise LocalError if the key options conflict, or if the packages that read a snapshot are missing."""
    if key_files and seal_config:
        raise LocalError("specify either -unseal-key-file or -seal-config.")
    if not all(map(importlib.util.find_spec, ("cryptography", "cramjam"))):
        raise LocalError(
            "reading a snapshot requires cryptography and cramjam: install Holdfast with the extra vault-snapshot."
        )


@contextmanager
def unlock(
    app: App,
    stream: IO[bytes],
    key_files: Sequence[Path],
    seal_config: Path | None,
    line: ProgressLine,
    vault_config: Path | None = None,
) -> Iterator[Barrier]:
    """Read a snapshot with the keys that the options specify, and name an untested source.

    Call `check_prerequisites` first.     vault_config: replaces a missing `seal_config` if the snapshot needs one.
    """
    from holdfast.client.cli.migrate.snapshot_keys import choose_seal
    from holdfast.client.migration.snapshot import importer
    from holdfast.client.migration.snapshot.layout import read_version
    from holdfast.client.migration.snapshot.records import Records

    # A core dump would write the source's keys to disk.
    disable_core_dumps()

    def get_seal(config: SealConfig) -> Seal:
        line.end()
        fallback = None if config.type == "shamir" else vault_config
        return choose_seal(app, config, key_files, seal_config or fallback)

    consul_path = click.get_current_context().meta.get(_CONSUL_PATH)
    with importer.open_snapshot(stream, get_seal, line.print_message, consul_path=consul_path) as barrier:
        version = read_version(Records.open(barrier))
        for warning in filter(None, (version.import_warning, version.rollback_warning)):
            line.end()
            app.caution(f"{warning}.")
        yield barrier


def open_file(file: Path) -> IO[bytes]:
    """Open a snapshot file, or raise LocalError."""
    try:
        return file.open("rb")
    except OSError as error:
        raise LocalError(f"cannot read {file}: {error.strerror}.") from None


def connect(app: App) -> Client:
    """Return a client that ignores Vault's variables, which usually still name the source."""
    timeout = {} if app.settings.get("timeout_s") else {"timeout_s": TIMEOUT_S}
    return app.without_vault_variables().quiet_client(**timeout)
