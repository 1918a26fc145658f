"""`holdfast ssh`: signs the user's public key, and runs ssh with the certificate."""

import getpass
import signal
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.commands.ssh_arguments import find_user
from holdfast.client.cli.flags import field_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.config import lookup
from holdfast.client.local_errors import LocalError
from holdfast.client.system import programs, signals
from holdfast.common.file_kinds import exists
from holdfast.common.text_files import decode_text
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.results import LogicalResponse

_EXTENSIONS = ("X11-forwarding", "agent-forwarding", "port-forwarding", "pty", "user-rc")
"""What Vault's command asks a certificate to permit."""

_DEFAULT_KEYS = ("id_rsa", "id_ed25519", "id_ecdsa")
_KEY_BYTES_MAX = 65536


@click.command(cls=Command, context_settings={**SETTINGS, "allow_interspersed_args": False})
@click.option("--role", default="", metavar="NAME", help="The role that signs the key. Required.")
@click.option("--mode", default="ca", show_default=True, metavar="MODE", help="Only ca is supported.")
@click.option("--mount-point", default="ssh/", show_default=True, metavar="MOUNT", help="Mount path of the engine.")
@click.option("--no-exec", is_flag=True, help="Print the certificate instead of connecting.")
@field_option
@click.option(
    "--private-key-path",
    type=click.Path(),
    metavar="FILE",
    help="The private key.  [default: the first of id_rsa, id_ed25519 and id_ecdsa in ~/.ssh]",
)
@click.option(
    "--public-key-path", type=click.Path(), metavar="FILE", help="The key to sign.  [default: the private key's .pub]"
)
@click.option(
    "--valid-principals",
    default="",
    metavar="NAMES",
    help="Comma-separated principals.  [default: the user in ssh's arguments, or the local user]",
)
@click.option(
    "--host-key-mount-point",
    metavar="MOUNT",
    help="Accept only host certificates of this engine's CAs. Variable: HOLDFAST_SSH_HOST_KEY_MOUNT_POINT.",
)
@click.option(
    "--host-key-hostnames",
    metavar="PATTERNS",
    help="The hosts for which those CAs are trusted. Variable: HOLDFAST_SSH_HOST_KEY_HOSTNAMES.  [default: *]",
)
@click.option(
    "--strict-host-key-checking",
    metavar="VALUE",
    help="ssh's StrictHostKeyChecking. Variable: HOLDFAST_SSH_STRICT_HOST_KEY_CHECKING.",
)
@click.option(
    "--user-known-hosts-file",
    type=click.Path(),
    metavar="FILE",
    help="ssh's UserKnownHostsFile. Variable: HOLDFAST_SSH_USER_KNOWN_HOSTS_FILE.",
)
@click.option(
    "--ssh-executable",
    type=click.Path(),
    metavar="FILE",
    help="The program to run. Variable: HOLDFAST_SSH_EXECUTABLE.  [default: ssh]",
)
@click.argument("arguments", nargs=-1, required=True, metavar="[USER@]HOST [SSH_ARGUMENTS]...")
@pass_app
def ssh(
    app: App,
    arguments: tuple[str, ...],
    *,
    role: str,
    mode: str,
    mount_point: str,
    no_exec: bool,
    field: str,
    private_key_path: str | None,
    public_key_path: str | None,
    valid_principals: str,
    host_key_mount_point: str | None,
    host_key_hostnames: str | None,
    strict_host_key_checking: str | None,
    user_known_hosts_file: str | None,
    ssh_executable: str | None,
) -> int:
    """Sign your SSH key, and log in with the certificate.

    Everything from the host on, or after --, is passed to ssh. The exit code is ssh's.

    \b
    Examples:
      holdfast ssh -role=ops deploy@web-1.example.com
      holdfast ssh -role=ops -host-key-mount-point=hosts deploy@web-1.example.com -p 2222 uptime
    """
    mount = mount_point.strip("/")
    if mode.lower() != "ca":
        raise LocalError(
            f"-mode={mode} is not supported. Use -mode=ca, or get a one-time password with `holdfast write"
            f" {mount}/creds/{role or 'ROLE'} ip=ADDRESS` and enter it at ssh's prompt.",
            field="mode",
        )
    if not role:
        raise LocalError(f"-role is required. `holdfast list {mount}/roles` shows the roles.", field="role")
    private_key, public_key = _find_key_pair(app.home, private_key_path, public_key_path)
    request = {
        "public_key": _read_public_key(public_key),
        "valid_principals": valid_principals or find_user(arguments) or _local_user(),
        "cert_type": "user",
    }
    host_mount = host_key_mount_point or lookup(app.variables, "SSH_HOST_KEY_MOUNT_POINT")
    with app.client() as client:
        signed = _sign(client, f"{mount}/sign/{role}", request)
        if no_exec:
            show_response(app, signed, field)
            return 0
        certificate = _require_field(signed, "signed_key")
        host_cas = _read_host_cas(client, host_mount.strip("/")) if host_mount else []
    settings = {
        "StrictHostKeyChecking": strict_host_key_checking or lookup(app.variables, "SSH_STRICT_HOST_KEY_CHECKING"),
        "UserKnownHostsFile": user_known_hosts_file or lookup(app.variables, "SSH_USER_KNOWN_HOSTS_FILE"),
        "BatchMode": "yes" if app.settings.get("non_interactive") else "",
    }
    with tempfile.TemporaryDirectory(prefix="holdfast-ssh-") as directory:
        settings["CertificateFile"] = _write_for_ssh(Path(directory, "key-cert.pub"), certificate)
        if host_cas:
            hosts = host_key_hostnames or lookup(app.variables, "SSH_HOST_KEY_HOSTNAMES") or "*"
            known_hosts = "\n".join(f"@cert-authority {hosts} {key.strip()}" for key in host_cas)
            settings["UserKnownHostsFile"] = _write_for_ssh(Path(directory, "known_hosts"), known_hosts)
            settings["StrictHostKeyChecking"] = "yes"
        program = ssh_executable or lookup(app.variables, "SSH_EXECUTABLE") or programs.find_installed("ssh")
        if not program:
            raise LocalError("ssh is not installed. Install OpenSSH's client, or add -ssh-executable.")
        options = [word for name, value in settings.items() if value for word in ("-o", f"{name}={value}")]
        return _run(app, [program, "-i", str(private_key), *options, *arguments])


def _find_key_pair(home: Path, private: str | None, public: str | None) -> tuple[Path, Path]:
    """Return the paths of the private and the public key."""
    if not private and public:
        private = public.removesuffix(".pub")
    if not private:
        defaults = [f"~/.ssh/{name}" for name in _DEFAULT_KEYS]
        private = next((path for path in defaults if exists(_expand(home, f"{path}.pub"))), defaults[0])
    return _expand(home, private), _expand(home, public or f"{private}.pub")


def _expand(home: Path, path: str) -> Path:
    """Expand `~`, which a shell leaves in `-flag=~/path`."""
    return home / path.removeprefix("~/") if path.startswith("~/") else Path(path)


def _read_public_key(path: Path) -> str:
    try:
        with path.open("rb") as file:
            text = decode_text(file.read(_KEY_BYTES_MAX), path, LocalError)
    except OSError as error:
        raise LocalError(
            f"cannot read {path}: {error.strerror}. Create a key with ssh-keygen, or add -public-key-path.",
            field="public-key-path",
        ) from None
    if "PRIVATE KEY" in text or text.startswith("PuTTY-User-Key-File"):
        raise LocalError(f"{path} is a private key, so it was not sent. Name its .pub file.", field="public-key-path")
    return text


def _local_user() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:
        raise LocalError("the local user has no name. Give the destination as USER@HOST.") from None


def _sign(client: ApiClient, path: str, request: dict[str, str]) -> LogicalResponse:
    """Request a certificate with ssh's usual extensions, or with the role's defaults if it does not allow them all."""
    try:
        return client.logical.write(path, {**request, "extensions": {f"permit-{name}": "" for name in _EXTENSIONS}})
    except InvalidArgument as error:
        if error.field != "extensions":
            raise
    return client.logical.write(path, request)


def _read_host_cas(client: ApiClient, mount: str) -> list[str]:
    """Return the public keys of all issuers of a mount, because hosts have certificates of two during a rotation.

    Without the right to list them, or on a server that has only one, return that of the default issuer.
    """
    with suppress(NotFound, PermissionDenied, Unimplemented):
        issuers = (client.logical.list(f"{mount}/issuers").data or {}).get("key_info") or {}
        if keys := [str(issuer["public_key"]) for issuer in issuers.values() if issuer.get("public_key")]:
            return keys
    return [_require_field(client.logical.read(f"{mount}/config/ca"), "public_key")]


def _require_field(response: LogicalResponse, name: str) -> str:
    if not (value := (response.data or {}).get(name)):
        raise NotFound(f"the response has no {name}: check that the mount is an SSH engine.")
    return str(value)


def _write_for_ssh(path: Path, line: str) -> str:
    """Write a file, and return its path as the value of an ssh option."""
    path.write_text(f"{line.strip()}\n", encoding="utf-8")
    return f'"{path.as_posix().replace("%", "%%")}"'


def _run(app: App, command: Sequence[str]) -> int:
    """Run ssh to its end, also after a signal, so that the caller can remove its files. Return its exit code."""
    try:
        process = programs.start(command, app.environment)
    except OSError as error:
        raise LocalError(f"cannot run {command[0]}: {error.strerror}.", field="ssh-executable") from None

    def forward(number: int, _frame: object) -> None:
        if not (number in signals.INTERRUPTS and signals.is_in_foreground()):  # else the terminal has sent it to both
            signals.forward(process, number)

    forwarded = signals.available("SIGTERM", "SIGHUP") + signals.INTERRUPTS
    handlers = {number: signal.signal(number, forward) for number in forwarded}
    try:
        return process.wait()
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
