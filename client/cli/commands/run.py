"""`holdfast run`: passes secrets to a program in its environment, keeping them out of files and the shell history."""

import contextlib
import itertools
import math
import re
import signal
import subprocess
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from holdfast.client.agent.change_signal import ChangeSignal
from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.run_environment import program_environment
from holdfast.client.cli.completion import completers
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.kv.paths import locate
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal.schedule import RENEW_AT, Backoff, Settling, Splay
from holdfast.client.system import programs, require_unix, signals
from holdfast.client.system.parent_watch import WatcherGone, kill_on_exit
from holdfast.common import json_codec
from holdfast.common.clock import elapsed_s
from holdfast.common.systemd import NOTIFY_SOCKET, ServiceManager
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.agent.secrets import Secrets
    from holdfast.client.cli.login.unattended import CommandLogin
    from holdfast.client.renewal.token_keeper import TokenKeeper
    from holdfast.client.sync import Client

SCHEME = "holdfast://"
"""The prefix of an environment value that refers to a secret: holdfast://secret/myapp/db#password."""

STOP_S = 10.0
"""How long a program has to exit before it is killed for a restart."""

INTERVAL_S = 300.0
"""The polling interval for secrets that have no lease and cannot be watched."""

AGAIN_S, REJECTED_S = 5.0, 60.0
"""The retry delays after a failed read: for a retryable error, and for any other."""

BACKOFF = Backoff(min_s=AGAIN_S, max_s=AGAIN_S, rejected_s=REJECTED_S)

SIGNALS = ("SIGHUP", "SIGUSR1", "SIGUSR2")

FORWARDED_SIGNALS = signals.available("SIGTERM", *SIGNALS) + signals.FROM_TERMINAL
"""The signals that are forwarded to the program.

SIGWINCH is included because some web servers use it as a stop signal. SIGTSTP is forwarded instead of stopping this
process at once, because the program may need to restore the terminal before the shell regains control.
"""

METHODS = (
    "token",
    "userpass",
    "ldap",
    "approle",
    "jwt",
    "kubernetes",
    "cert",
    "aws",
    "azure",
    "gcp",
    "radius",
    "github",
    "kerberos",
)
"""The auth methods that need no person."""

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


class EnvBinding(NamedTuple):
    """An environment variable and its source. An empty `field` exports every field as its own variable."""

    variable: str
    path: str
    field: str


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "-e",
    "--environment",
    "environment_names",
    multiple=True,
    metavar="NAME",
    help="Export the keys of this environment of holdfast.toml, with their letter case.",
)
@click.option(
    "--secret",
    "whole",
    multiple=True,
    metavar="PATH",
    help="Export all fields of this secret, with upper-case names.",
    shell_complete=completers.kv_paths,
)
@click.option(
    "--env",
    "single",
    multiple=True,
    metavar="NAME=PATH#FIELD",
    help="Export one field of a secret as the variable NAME.",
)
@click.option(
    "--on-change",
    type=click.Choice(["ignore", "restart", *SIGNALS]),
    default="ignore",
    show_default=True,
    help="What to do when a secret changes: nothing, restart, or send a signal. Required for a lease with -method.",
)
@click.option(
    "--splay",
    default="0s",
    show_default=True,
    metavar="DURATION",
    help="Delay each restart or signal by a random time up to this, so that replicas do not restart together.",
)
@click.option(
    "--method",
    type=click.Choice(METHODS),
    default="token",
    show_default=True,
    help="Log in with this auth method, and stay logged in. The credentials are NAME=VALUE before the command.",
)
@click.option("--path", "mount", default="", metavar="PATH", help="Mount path of the auth method.  [default: its type]")
@click.option("--notify", is_flag=True, help="Report readiness to systemd, for a program that does not do so itself.")
@click.argument("command", nargs=-1, required=True, metavar="[NAME=VALUE]... -- COMMAND...", type=click.Path())
@pass_app
def run(
    app: App,
    environment_names: tuple[str, ...],
    whole: tuple[str, ...],
    single: tuple[str, ...],
    on_change: str,
    command: tuple[str, ...],
    *,
    splay: str,
    method: str,
    mount: str,
    notify: bool,
) -> int:
    """Run a program with secrets in its environment.

    A variable set to holdfast://PATH#FIELD is replaced by that field's value, so such settings are safe to share.
    Leases, such as those of database credentials, are renewed while the program runs. The exit code is the program's.
    The program inherits -namespace, -address and the TLS files as VAULT_NAMESPACE, VAULT_ADDR, VAULT_CACERT and so on.

    \b
    Examples:
      holdfast run -e prod -- npm start
      holdfast run -secret=secret/myapp/db -- ./app
      holdfast run -env=PGPASSWORD=secret/myapp/db#password -- psql -h db.example.com
      holdfast run -method=approle role_id=ROLE secret_id=@secret-id -secret=secret/myapp/db -- ./app
      DB_PASSWORD='holdfast://secret/myapp/db#password' holdfast run -on-change=restart -- ./app
    """
    login, command = _split_login(app, method, mount, command)
    splay_s = parse_duration(splay, field="-splay").total_seconds()
    if splay_s and on_change == "ignore":
        raise LocalError("-splay delays a restart or a signal. Add -on-change.", field="-splay")
    if not command[0]:
        raise LocalError("the program's name is empty.", field="command")
    if on_change in SIGNALS:
        require_unix(f"-on-change={on_change}")
    if notify:
        require_unix("-notify")
    bindings = [*_references(app.environment), *(EnvBinding("", path, "") for path in whole), *map(_single, single)]
    layer_paths = _list_layers(environment_names)
    if not bindings and not layer_paths:
        raise LocalError(
            "no secret was specified. Add -e NAME, -secret=PATH, -env=NAME=PATH#FIELD, or a variable whose value"
            f" begins with {SCHEME}.",
            field="secret",
        )
    from holdfast.client.agent.secrets import Secrets
    from holdfast.client.cli.project.layers import read_layers
    from holdfast.client.cli.requests.command_client import QuietClient
    from holdfast.client.renewal.login import keeper_of

    environment = program_environment(app)
    if login is not None:
        environment = login.remove_from(environment)
        login.withhold_descriptors()
    with app.quiet_client(partial(QuietClient, auth=login)) as client:
        keeper = keeper_of(client, partial(_warn, app))
        if login is not None:
            keeper.wait(app.config().timeout_s)
        token = _Token(client, keeper)
        places = {path: locate(app, client, "", path) for path in dict.fromkeys(binding.path for binding in bindings)}
        news = threading.Event()
        secrets = Secrets(
            client,
            clock=elapsed_s,
            wall_clock=lambda: datetime.now(UTC).timestamp(),
            news=news.set,
            interval_s=INTERVAL_S,
            renew_at=RENEW_AT,
            backoff=BACKOFF,
        )
        layers = []
        for layer in read_layers(app, client, layer_paths):
            layers.append(place := layer.location)
            secrets.add_fields(place.mount, place.name, layer.data, versioned=place.versioned)

        def read() -> dict[str, str]:
            return environment | _read_layers(secrets, layers, bindings) | _read(secrets, places, bindings)

        variables = read()
        if login is not None and secrets.leased:
            _require_on_change(client)
        if notify:
            ServiceManager(app.environment.get(NOTIFY_SOCKET, "")).notify_ready()
        if on_change == "ignore" and not secrets.leased:
            client.close()
            _exec(command, variables)
        keeper.listeners.add(news.set)
        if secrets.leased:
            keeper.lease_holders.add(secrets)
        keeper.start()
        with contextlib.closing(keeper):
            supervisor = _Supervisor(app, secrets, read, news, command, on_change, splay_s=splay_s, token=token)
            return supervisor.run_until_exit(variables)


def _split_login(
    app: App, method: str, mount: str, arguments: tuple[str, ...]
) -> tuple[CommandLogin | None, tuple[str, ...]]:
    """Return the login that the flags and the leading NAME=VALUE arguments describe, and the command."""
    if method == "token":
        if mount:
            raise LocalError("-path is the mount of an auth method. Add -method.", field="-path")
        return None, arguments
    from holdfast.client.cli.login.unattended import CommandLogin

    credentials = tuple(itertools.takewhile(re.compile(r"\w+=").match, arguments))
    if credentials == arguments:
        raise LocalError("no program was specified. Add -- COMMAND.", field="command")
    return CommandLogin(app, method, mount, credentials), arguments[len(credentials) :]


def _require_on_change(client: Client) -> None:
    """Fail unless -on-change was given. Neither choice is safe as a default: one ends a service, one repeats a job."""
    if click.get_current_context().get_parameter_source("on_change") is not click.core.ParameterSource.DEFAULT:
        return
    with contextlib.suppress(HoldfastError):  # this ends the unused leases too
        client.logical.write("auth/token/revoke-self")
    raise LocalError(
        "a secret has a lease, which ends at its maximum TTL or at that of the token. For a service, add"
        " -on-change=restart, which restarts it with new credentials. For a job that must run only once, add"
        " -on-change=ignore.",
        field="-on-change",
    )


def _references(environment: Mapping[str, str]) -> Iterable[EnvBinding]:
    for name, value in environment.items():
        if value.startswith(SCHEME):
            path, _, field = value.removeprefix(SCHEME).partition("#")
            if not path.strip("/") or not field:
                raise LocalError(f"{name} must be {SCHEME}PATH#FIELD.", field=name)
            yield EnvBinding(name, path, field)


def _single(text: str) -> EnvBinding:
    name, _, rest = text.partition("=")
    path, _, field = rest.partition("#")
    if not _NAME.fullmatch(name) or not path.strip("/") or not field:
        raise LocalError("-env must be NAME=PATH#FIELD. For an environment of holdfast.toml, use -e.", field="env")
    return EnvBinding(name, path, field)


def _list_layers(environment_names: Sequence[str]) -> Sequence[str]:
    """Return the paths of the environment that -e names, if any."""
    if not environment_names:
        return ()
    if len(environment_names) > 1:
        raise LocalError("a program runs in one environment. Give -e once.", field="environment")
    from holdfast.client.cli.project.file import load_project

    return load_project().layers_of(environment_names[0])


def _read_layers(secrets: Secrets, layers: Sequence[SecretLocation], bindings: Sequence[EnvBinding]) -> dict[str, str]:
    """Return the variables of an environment, except those that a binding names. Raises the error of any layer."""
    from holdfast.client.cli.project.layers import naming_layer
    from holdfast.client.cli.project.variables import to_variables

    data: dict[str, Any] = {}
    for place in layers:
        with naming_layer(place):
            data |= secrets.fields(place.mount, place.name, versioned=place.versioned)
    variables = to_variables(data, overridden={binding.variable for binding in bindings if binding.field})
    return {name: _text(value) for name, value in variables.items()}


def _read(secrets: Secrets, places: Mapping[str, SecretLocation], bindings: Sequence[EnvBinding]) -> dict[str, str]:
    """Read the secrets and return the variables. An explicitly named variable overrides a field of the same name.

    Raises the error of a failed read, NotFound for a missing field, and LocalError for a field that cannot be a
    variable.
    """
    variables: dict[str, str] = {}
    named = {binding.variable for binding in bindings if binding.field}
    for binding in bindings:
        place = places[binding.path]
        try:
            fields = secrets.fields(place.mount, place.name, versioned=place.versioned)
        except (NotFound, PermissionDenied) as error:  # these errors do not name the secret
            error.message = f"{binding.path}: {error.message}"
            error.args = (error.message,)
            raise
        if binding.field:
            if binding.field not in fields:
                raise NotFound(f"the secret for {binding.variable} has no field {binding.field!r}.")
            variables[binding.variable] = _text(fields[binding.field])
            continue
        for name, value in fields.items():
            variable = re.sub(r"[^A-Za-z0-9_]", "_", name).upper()
            if not _NAME.fullmatch(variable):
                raise LocalError(
                    f"the field {name!r} is not a valid variable name. Rename it with -env.", field="secret"
                )
            if variable in named:
                continue
            if variable == "PATH":
                raise LocalError(
                    "a field would overwrite the PATH variable. Select the fields you need with -env.",
                    field="secret",
                )
            if variables.setdefault(variable, text := _text(value)) != text:
                raise LocalError(
                    f"two fields map to {variable}. Choose one with -env={variable}=PATH#FIELD.", field="secret"
                )
    return variables


def _text(value: Any) -> str:
    text = value if isinstance(value, str) else json_codec.dumps(value)
    if "\0" in text:
        raise LocalError("a value contains a NUL byte, which environment variables cannot hold.", field="env")
    return text


def _exec(command: Sequence[str], environment: Mapping[str, str]) -> None:
    try:
        programs.replace_process(command, environment)
    except OSError as error:
        raise LocalError(f"cannot run {command[0]}: {error.strerror}.", field="command") from None


def _warn(app: App, text: str) -> None:
    """Print a warning, unless standard error is closed."""
    with contextlib.suppress(OSError):
        app.caution(text)


class _Token:
    """Notices that a login has replaced the token with which the program's leases were obtained."""

    def __init__(self, client: Client, keeper: TokenKeeper) -> None:
        self._client = client
        self._keeper = keeper
        self._known = client.token

    def take_replacement(self) -> float | None:
        """Return when the previous token ends, if it was replaced since the last call."""
        if (token := self._client.token) in ("", self._known):
            return None
        self._known = token
        return self._keeper.previous_until_s


class _Supervisor:
    """Runs the program as a child process, to renew its leases or to react to changed secrets, and forwards signals.

    A separate thread contacts the cluster, so that neither signals nor the program's exit wait for a response.

    _variables: the program's environment, with the latest known values.
    _wakeup: set when the variables changed or the program exited.
    _problem: the last warning about a failed read.
    _lost_layer: the error of a layer that is now missing, denied or held, which stops the program.
    _leased_until_s: when the first lease in the program's environment ends, which limits the splay.
    _replacing: whether no program is currently running to receive a signal.
    _held: the signals that arrived while the program is being started, or None at other times.
    _ended: the terminating signal that was received, or 0 while changes should still restart the program.
    _finished: set when the program has exited for the last time, which ends the thread.
    """

    def __init__(
        self,
        app: App,
        secrets: Secrets,
        read: Callable[[], dict[str, str]],
        news: threading.Event,
        command: Sequence[str],
        on_change: str,
        *,
        splay_s: float = 0.0,
        token: _Token | None = None,
    ) -> None:
        self._token = token
        self._splay = Splay(splay_s)
        self._leased_until_s = math.inf
        self._app = app
        self._secrets = secrets
        self._read = read
        self._news = news
        self._command = command
        self._on_change = on_change
        self._variables: dict[str, str] = {}
        self._wakeup = ChangeSignal()
        self._process: subprocess.Popen[bytes] | None = None
        self._ignored: list[signal.Signals] = []
        self._reload = Settling()
        self._problem = ""
        self._lost_layer: HoldfastError | None = None
        self._replacing = True
        self._held: list[int] | None = None
        self._ended = 0
        self._finished = threading.Event()

    def run_until_exit(self, variables: dict[str, str]) -> int:
        """Run the program to completion. Return its exit code, or the negated number of the signal that killed it."""
        self._ignored = signals.ignored(FORWARDED_SIGNALS)
        for number in FORWARDED_SIGNALS:
            signal.signal(number, self._forward_signal)
        if self._on_change != "ignore":
            self._secrets.end(all_filled=True)
        self._variables = variables
        self._secrets.stop_blocking()
        threading.Thread(target=self._follow, daemon=True).start()
        try:
            return self._supervise(variables)
        finally:
            self._finished.set()
            self._news.set()

    def _supervise(self, variables: dict[str, str]) -> int:
        while True:
            process = self._start(variables)
            while process.poll() is None:
                self._wakeup.wait()
                if self._lost_layer is not None:
                    _warn(self._app, "the environment has lost a layer, so the program is being stopped.")
                    programs.stop(process, STOP_S)
                    raise self._lost_layer
                if process.poll() is not None or self._variables == variables or self._ended:
                    continue
                variables = self._variables
                if self._on_change == "restart":
                    _warn(self._app, "a secret changed, so the program is being restarted.")
                    self._replacing = True
                    programs.stop(process, STOP_S)
                    break
                process.send_signal(signals.named(self._on_change))
            if not self._replacing or self._ended:
                return int(process.returncode)

    def _start(self, variables: Mapping[str, str]) -> subprocess.Popen[bytes]:
        self._held = held = []  # on a busy machine, the program can be ready for signals before Popen returns
        self._replacing = False
        if self._ended:
            held.append(self._ended)
        try:
            with signals.ignoring(self._ignored):
                self._process = process = programs.start(self._command, variables)
        except OSError as error:
            raise LocalError(f"cannot run {self._command[0]}: {error.strerror}.", field="command") from None
        with contextlib.suppress(WatcherGone, OSError):  # some sandboxes have no pidfds
            kill_on_exit(process.pid)
        self._held = None
        for number in dict.fromkeys(held):
            signals.forward(process, number)
        threading.Thread(target=self._wait, args=(process,), daemon=True).start()
        return process

    def _wait(self, process: subprocess.Popen[bytes]) -> None:
        signals.mirror_stops(process)
        process.wait()
        self._wakeup.set()

    def _follow(self) -> None:
        while not self._finished.is_set():
            delay_s = min(self._secrets.due_s, self._reload.due_s, self._splay.due_s) - elapsed_s()
            self._news.wait(max(0.0, min(delay_s, threading.TIMEOUT_MAX)))  # 49 days on Windows
            self._news.clear()
            if self._finished.is_set():
                return
            self._variables = self._refresh(self._variables)
            self._wakeup.set()

    def _refresh(self, before: dict[str, str]) -> dict[str, str]:
        """Return the current variables, or `before` while the secrets cannot be read."""
        previous_until_s = None if self._token is None else self._token.take_replacement()
        if self._on_change == "ignore":
            if previous_until_s is not None and self._secrets.leased:
                _warn(
                    self._app,
                    "the program's leases end soon, with their token; -on-change=restart would fetch new credentials.",
                )
            for path in self._secrets.renew():
                _warn(
                    self._app,
                    f"the program's lease on {path} expires soon; -on-change=restart would fetch new credentials.",
                )
            return before
        from holdfast.client.agent.secrets import Pending
        from holdfast.client.cli.project.layers import is_lost_layer

        if previous_until_s is not None:
            if self._secrets.leased:
                self._leased_until_s = min(self._leased_until_s, self._secrets.leased_until_s, previous_until_s)
            self._secrets.clear_leases()
        self._secrets.begin()
        variables = None
        problem = ""
        try:
            variables = self._read()
        except Pending:
            problem = self._problem
        except HoldfastError as error:
            if is_lost_layer(error):
                self._lost_layer = error
                return before
            problem = f"cannot read a secret, so the program keeps its current values: {error.message}"
        self._secrets.end(all_filled=variables is not None)
        if variables is not None and (failure := self._secrets.failure()) is not None:
            problem = f"cannot refresh a secret, so its last good value is used: {failure.error.message}"
        if problem and problem != self._problem:
            _warn(self._app, problem)
        self._problem = problem
        latest = before if variables is None else variables
        return latest if self._admits_change(variables, before) else before

    def _admits_change(self, variables: dict[str, str] | None, before: dict[str, str]) -> bool:
        """Return whether the program gets changed variables now. None means that they cannot be read."""
        now_s, leased_until_s = elapsed_s(), self._secrets.leased_until_s
        is_wanted = variables not in (None, before)
        self._leased_until_s = leased_until_s if variables == before else min(self._leased_until_s, leased_until_s)
        is_settled = self._reload.admits(now_s, is_wanted=is_wanted, is_settling=self._secrets.is_settling)
        is_waiting = is_wanted and self._splay.due_s < math.inf
        if not self._splay.admits(now_s, is_wanted=is_settled or is_waiting, deadline_s=self._leased_until_s):
            return False
        self._leased_until_s = leased_until_s
        return True

    def _forward_signal(self, number: int, _frame: object) -> None:
        if number == signal.SIGTERM or (self._replacing and number in signals.INTERRUPTS):
            self._ended = number
        if number in signals.FROM_TERMINAL and signals.is_in_foreground():
            return  # the terminal already sent it to the program
        if self._held is not None:
            self._held.append(number)
        elif not self._replacing and self._process is not None and self._process.poll() is None:
            signals.forward(self._process, number)
