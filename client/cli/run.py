"""`holdfast run`: a program with secrets in its environment, where no file and no shell history has them."""

from __future__ import annotations

import contextlib
import math
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.kv.paths import Place, locate
from holdfast.client.foreground import ignored, ignoring, is_in_front, stop_along
from holdfast.client.local_errors import LocalError
from holdfast.client.parent_watch import WatcherGone, end_with_me
from holdfast.client.renewal import RENEW_AT, keep_token
from holdfast.common import json_codec
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.agent.secrets import Secrets

SCHEME = "holdfast://"
"""What a value in the environment begins with that stands for a secret: holdfast://secret/myapp/db#password."""

STOP_S = 10.0
"""How long a program has to end before it is killed and started anew."""

INTERVAL_S = 300.0
"""How often secrets are read again that have no lease and cannot be watched."""

AGAIN_S, REFUSED_S = 5.0, 60.0
"""When a secret is asked for again that the cluster did not give: because it was away, or for another reason."""

SIGNALS = ("SIGHUP", "SIGUSR1", "SIGUSR2")

PASSED_ON = (
    signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH,
    signal.SIGTSTP,
)  # fmt: skip
"""What is meant for the program when it is sent to this one. SIGWINCH ends some web servers. At SIGTSTP a program may
tidy its terminal up before it stops: until then this one must not leave it to the shell."""

OF_A_TERMINAL = (signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH, signal.SIGTSTP)
"""What a terminal sends to the program as well."""

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


class Wanted(NamedTuple):
    """A variable and what it is to hold; a field of "" stands for all fields, each as a variable of its own."""

    variable: str
    path: str
    field: str


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--secret", "whole", multiple=True, metavar="PATH", help="Every field of a secret, as NAME in capitals.",
    shell_complete=completers.kv_paths,
)  # fmt: skip
@click.option("--env", "single", multiple=True, metavar="NAME=PATH#FIELD", help="One field, under a name of your own.")
@click.option(
    "--on-change", type=click.Choice(["ignore", "restart", *SIGNALS]), default="ignore", show_default=True,
    help="What to do with the program when a secret has changed.",
)  # fmt: skip
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...", type=click.Path())
@pass_app
def run(app: App, whole: tuple[str, ...], single: tuple[str, ...], on_change: str, command: tuple[str, ...]) -> int:
    """Run a program with secrets in its environment.

    A variable that is set to holdfast://PATH#FIELD gets what stands there: such lines can be shared. What has a lease,
    such as a database user, is renewed while the program runs. Its exit code is this one's.

    \b
    Examples:
      holdfast run -secret=secret/myapp/db -- ./app
      holdfast run -env=PGPASSWORD=secret/myapp/db#password -- psql -h db.example.com
      DB_PASSWORD='holdfast://secret/myapp/db#password' holdfast run -on-change=restart -- ./app
    """
    wanted = [*_referred(app.environment), *(Wanted("", path, "") for path in whole), *map(_single, single)]
    if not wanted:
        raise LocalError(
            f"no secret is asked for: add -secret=PATH, -env=NAME=PATH#FIELD, or a variable that begins with {SCHEME}.",
            field="secret",
        )
    from holdfast.client.agent.secrets import Secrets

    with app.quiet_client() as client:
        places = {path: locate(app, client, "", path) for path in dict.fromkeys(one.path for one in wanted)}
        news = threading.Event()
        secrets = Secrets(
            client, clock=elapsed_s, wall_clock=lambda: datetime.now(UTC).timestamp(), news=news.set,
            interval_s=INTERVAL_S, renew_at=RENEW_AT,
        )  # fmt: skip
        read = partial(_read, secrets, places, wanted)
        found = read()
        if on_change == "ignore" and not secrets.leased:
            client.close()
            _become(command, {**app.environment, **found})
        threading.Thread(target=keep_token, args=(client, partial(_say, app)), daemon=True).start()
        return _Kept(app, secrets, read, news, command, on_change).until_it_ends(found)


def _referred(environment: Mapping[str, str]) -> Iterable[Wanted]:
    for name, value in environment.items():
        if value.startswith(SCHEME):
            path, _, field = value.removeprefix(SCHEME).partition("#")
            if not path.strip("/") or not field:
                raise LocalError(f"{name} must be {SCHEME}PATH#FIELD.", field=name)
            yield Wanted(name, path, field)


def _single(text: str) -> Wanted:
    name, _, rest = text.partition("=")
    path, _, field = rest.partition("#")
    if not _NAME.fullmatch(name) or not path.strip("/") or not field:
        raise LocalError("-env must be NAME=PATH#FIELD.", field="env")
    return Wanted(name, path, field)


def _read(secrets: Secrets, places: Mapping[str, Place], wanted: Sequence[Wanted]) -> dict[str, str]:
    """The variables; one that is named wins over a field that would be called so. Raises what reading a secret raises,
    NotFound for a field that is not there, and LocalError for one that cannot be a variable of its own."""
    found: dict[str, str] = {}
    named = {one.variable for one in wanted if one.field}
    for one in wanted:
        place = places[one.path]
        try:
            fields = secrets.fields(place.mount, place.name, versioned=place.versioned)
        except (NotFound, PermissionDenied) as error:  # which do not say of which secret
            raise type(error)(f"{one.path}: {error.message}") from None
        if one.field:
            if one.field not in fields:
                raise NotFound(f"the secret for {one.variable} has no field {one.field!r}.")
            found[one.variable] = _text(fields[one.field])
            continue
        for name, value in fields.items():
            variable = re.sub(r"[^A-Za-z0-9_]", "_", name).upper()
            if not _NAME.fullmatch(variable):
                raise LocalError(f"the field {name!r} cannot be a variable: name it with -env.", field="secret")
            if variable in named:
                continue
            if variable == "PATH":
                raise LocalError(
                    "a field is called PATH, by which programs are found: name those that you want with -env.",
                    field="secret",
                )
            if found.setdefault(variable, text := _text(value)) != text:
                raise LocalError(
                    f"two fields would be {variable}: say which with -env={variable}=PATH#FIELD.", field="secret"
                )
    return found


def _text(value: Any) -> str:
    text = value if isinstance(value, str) else json_codec.dumps(value)
    if "\0" in text:
        raise LocalError("a value has a zero byte, which no environment can hold.", field="env")
    return text


def _become(command: Sequence[str], environment: Mapping[str, str]) -> None:
    sys.stdout.flush()
    sys.stderr.flush()
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # which Python ignores, and the program would go on to
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], list(command), environment)  # noqa: S606  (the person says what to run)
    except OSError as error:
        raise LocalError(f"{command[0]} cannot be run: {error.strerror}.", field="command") from None


def _say(app: App, text: str) -> None:
    """Tell whoever reads standard error, if that is still open."""
    with contextlib.suppress(OSError):
        app.caution(text)


class _Kept:
    """A program that runs below this one, which passes signals on, since somebody must renew what the program was given
    or tell it of changes. The cluster is asked in a thread of its own: neither a signal nor the program's end waits for
    an answer.

    _found: what the variables are to hold, as far as is known. _stir: set when that or the program needs a look.
    _again_s: when to read what could not be read, by the clock. _problem: why it could not.
    _replacing: whether no program runs that could take a signal.
    _ended: the signal that came to end it; 0 while it is to be started anew after changes.
    """

    def __init__(
        self, app: App, secrets: Secrets, read: Callable[[], dict[str, str]], news: threading.Event,
        command: Sequence[str], on_change: str,
    ) -> None:  # fmt: skip
        self._app = app
        self._secrets = secrets
        self._read = read
        self._news = news
        self._command = command
        self._on_change = on_change
        self._found: dict[str, str] = {}
        self._stir = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None
        self._ignored: list[signal.Signals] = []
        self._again_s = math.inf
        self._problem = ""
        self._replacing = True
        self._ended = 0

    def until_it_ends(self, found: dict[str, str]) -> int:
        """Its exit code; the negative number of the signal that ended it, if one did."""
        self._ignored = ignored(PASSED_ON)
        for number in PASSED_ON:
            signal.signal(number, self._pass_on)
        if self._on_change != "ignore":
            self._secrets.end(all_filled=True)
        self._found = found
        threading.Thread(target=self._follow, daemon=True).start()
        while True:
            process = self._start(found)
            while process.poll() is None:
                self._stir.wait()
                self._stir.clear()
                if process.poll() is not None or self._found == found or self._ended:
                    continue
                found = self._found
                if self._on_change == "restart":
                    _say(self._app, "a secret has changed: the program is started anew.")
                    self._replacing = True
                    _stop(process)
                    break
                process.send_signal(getattr(signal, self._on_change))
            if not self._replacing or self._ended:
                return int(process.returncode)

    def _start(self, found: Mapping[str, str]) -> subprocess.Popen[bytes]:
        try:
            with ignoring(self._ignored):
                self._process = process = subprocess.Popen(  # noqa: S603  (the person says what to run)
                    self._command, env={**self._app.environment, **found}, close_fds=False
                )
        except OSError as error:
            raise LocalError(f"{self._command[0]} cannot be run: {error.strerror}.", field="command") from None
        with contextlib.suppress(WatcherGone, OSError):  # some sandboxes have no descriptors of processes
            end_with_me(process.pid)
        self._replacing = False
        if self._ended:
            process.send_signal(self._ended)
        threading.Thread(target=self._wait, args=(process,), daemon=True).start()
        return process

    def _wait(self, process: subprocess.Popen[bytes]) -> None:
        stop_along(process)
        process.wait()
        self._stir.set()

    def _follow(self) -> None:
        while True:
            self._news.wait(max(0.0, min(self._secrets.due_s, self._again_s) - elapsed_s()))
            self._news.clear()
            self._found = self._now(self._found)
            self._stir.set()

    def _now(self, before: dict[str, str]) -> dict[str, str]:
        """What the variables are to hold; as before while that cannot be read."""
        if self._on_change == "ignore":
            for path in self._secrets.renew():
                _say(self._app, f"what the program has from {path} ends soon; -on-change=restart would give it more.")
            return before
        self._secrets.begin()
        try:
            found = self._read()
        except HoldfastError as error:
            if error.message != self._problem:
                _say(self._app, f"a secret cannot be read, so the program goes on as it is: {error.message}")
            self._problem = error.message
            self._again_s = elapsed_s() + (AGAIN_S if error.retryable else REFUSED_S)
            return before
        self._secrets.end(all_filled=True)
        self._again_s, self._problem = math.inf, ""
        return found

    def _pass_on(self, number: int, _frame: object) -> None:
        if number == signal.SIGTERM or (self._replacing and number in (signal.SIGINT, signal.SIGQUIT)):
            self._ended = number
        if number in OF_A_TERMINAL and is_in_front():
            return  # the program has the signal already
        if not self._replacing and self._process is not None and self._process.poll() is None:
            self._process.send_signal(number)


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(STOP_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
