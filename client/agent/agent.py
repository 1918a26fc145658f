"""The agent itself: one loop that keeps a token, fills templates, and has a program run with what came of them.

Everything that may have changed (a secret, the token, a signal, the program) sets one event. Then all templates are
filled anew, which costs nothing for secrets that are still known, and only what differs is written.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import os
import secrets
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holdfast.client.agent import files
from holdfast.client.agent.change_signal import ChangeSignal
from holdfast.client.agent.login import Login
from holdfast.client.agent.program import Child, carry_out
from holdfast.client.agent.secrets import Secrets
from holdfast.client.agent.settings import AgentSettings, Rendered, Sink
from holdfast.client.agent.templates import parse_template
from holdfast.client.config import ClientConfig
from holdfast.client.foreground import ignored
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal import RENEW_AT
from holdfast.client.sync import Client
from holdfast.common.clock import elapsed_s
from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.render import Template
from holdfast.proto.errors import HoldfastError, PermissionDenied, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.agent.proxy.proxy import Proxy

log = logging.getLogger("holdfast.agent")

WAIT_S_MAX = 60.0
"""The longest wait for secrets that cannot be read, and the longest time without a look at the clock, in seconds."""

HANDLED = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)

_uniform = secrets.SystemRandom().uniform


class _Stopped(BaseException):
    """A signal to end has come while the cluster was asked."""


def _unix_s() -> float:
    return datetime.now(UTC).timestamp()


class Agent:
    """See the module. config: how to reach the cluster; its token is used where the agent does not log in. Raises
    LocalError for templates and logins that are not supported; nothing was read or written then."""

    def __init__(
        self, settings: AgentSettings, config: ClientConfig, environment: Mapping[str, str], *,
        clock: Callable[[], float] = elapsed_s, wall_clock: Callable[[], float] = _unix_s,
    ) -> None:  # fmt: skip
        self._settings = settings
        self._environment = environment
        self._clock = clock
        self._wall_clock = wall_clock
        self._news = ChangeSignal()
        self._stopped = 0
        self._login = None if settings.method is None else Login(settings.method, config)
        self._wants_token = bool(self._login or settings.templates or settings.program)
        if self._wants_token and self._login is None and not config.token:
            raise LocalError("there is no token: add an auto_auth.method, or set HOLDFAST_TOKEN.", field="config")
        self._proxy: Proxy | None = None
        if settings.proxy.listeners:
            from holdfast.client.agent.proxy.server import check_tls

            check_tls(settings.proxy.listeners)
        self._config = dataclasses.replace(config, wrap_ttl_s=0, token="" if self._login else config.token)
        self._client = Client(self._config)
        self._secrets = Secrets(
            self._client, clock=clock, wall_clock=wall_clock, news=self._news.set, interval_s=settings.interval_s,
            renew_at=settings.renew_at,
        )  # fmt: skip
        self._templates = [(one, self._parsed(one)) for one in settings.templates]
        self._child = None if settings.program is None else Child(settings.program, environment, self._news.set)
        self._token_due_s = 0.0
        self._token_s = 0.0
        self._failures = 0
        self._logging_in = False
        self._owed: list[Sink] = []
        self._untold = False
        self._asks = False
        self._reads_anew = False
        self._public: set[str] = set()

    def _parsed(self, one: Rendered) -> Template:
        more: dict[str, Function] = {
            "secret": self._secrets.secret,
            "secrets": self._secrets.names,
            "pkiCert": self._secrets.certificate,
            "env": lambda name: self._environment.get(name, ""),
            "mustEnv": self._must_env,
            "envOrDefault": lambda name, default: self._environment.get(name) or default,
            "file": lambda path: Path(path).read_bytes().decode(),
            "timestamp": self._timestamp,
        }
        name = one.destination or one.variable
        try:
            source = one.contents or Path(one.source).read_bytes().decode("utf-8-sig")
            return parse_template(source, more, strict=one.strict, left=one.left, right=one.right)
        except TemplateError as error:
            raise LocalError(f"the template for {name}: {error}.", field="template") from None
        except (OSError, ValueError):
            raise LocalError(f"the template {one.source} cannot be read.", field="template") from None

    def _must_env(self, name: str) -> str:
        if name not in self._environment:
            raise TemplateError(f"the variable {name} is not set")
        return self._environment[name]

    def _timestamp(self, form: str = "") -> str:
        if form == "unix":
            return str(int(self._wall_clock()))
        if form:
            raise TemplateError('timestamp takes nothing, or "unix"')
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self._wall_clock()))

    # --- the loop

    def run(self) -> int:
        """Do it until a signal ends it, the program does, or all is done once. Returns the exit code. Raises what an
        agent ends with that is told to give up."""
        if self._child is not None:
            self._child.ignored = ignored(HANDLED)
        for number in HANDLED:
            signal.signal(number, self._signalled)
        with self._pid_file():
            try:
                self._listen()
                return self._until_stopped()
            finally:
                if self._child is not None:
                    self._child.stop()  # which may have something to ask until then
                if self._proxy is not None:
                    self._proxy.close()
                self._secrets.close()
                self._client.close()

    def _listen(self) -> None:
        if not self._settings.proxy.listeners:
            return
        from holdfast.client.agent.proxy.proxy import Proxy

        self._proxy = Proxy(
            self._settings.proxy, self._config, own=lambda: self._client.token, ended=self._token_has_ended,
            quits=lambda: os.kill(os.getpid(), signal.SIGTERM),
        )  # fmt: skip

    def _count(self, name: str) -> None:
        if self._proxy is not None:
            self._proxy.metrics.count(name)

    def _token_has_ended(self) -> None:
        if not self._failures:  # else it is tried in its time
            self._token_due_s = 0.0
            self._news.set()

    @contextlib.contextmanager
    def _asking(self) -> Iterator[None]:
        """While the cluster is asked, which may take long: a signal to end does not wait for that."""
        self._asks = True
        try:
            if self._stopped:
                raise _Stopped
            yield
        finally:
            self._asks = False

    def _until_stopped(self) -> int:
        while True:
            self._news.clear()
            code = self._turn()
            if code is not None:
                return code
            self._news.wait(max(0.0, min(self._next_s() - self._clock(), WAIT_S_MAX)))

    def _turn(self) -> int | None:
        """One round; the exit code, when it was the last."""
        if self._stopped:
            return 0 if self._child is None else self._child_stopped()
        if self._child is not None and (ended := self._child.exit_code) is not None:
            log.info("the program has ended with code %d", ended)
            return ended
        if self._reads_anew:
            self._reads_anew = False
            self._read_certificates()
        self._logging_in = True
        try:
            with self._asking():
                self._keep_token()
                self._logging_in = False
                problem = self._give_owed()
            self._fill()
            if problem is not None:
                raise problem
        except _Stopped:
            self._news.set()
        except HoldfastError as error:
            if isinstance(error, Unauthenticated):
                self._token_due_s = 0.0  # the token has ended before its time
            self._failed(error)
        else:
            self._failures = 0
            if self._settings.once and self._child is None:
                return 0
        return None

    def _child_stopped(self) -> int:
        assert self._child is not None
        self._child.stop()
        return self._child.exit_code or 0

    def _failed(self, error: Exception) -> None:
        """Go on with what is there, and try again later. Raises it where the agent is to give up."""
        self._failures += 1
        log.warning("this will be tried again: %s", error)
        if self._logging_in and self._settings.method is not None:
            self._count("auth.failure")
            exits = self._settings.method.exits
        else:
            exits = self._settings.exits and self._failures > self._settings.retries
        if exits:
            raise error

    def _next_s(self) -> float:
        """When there is something to do, by the clock."""
        if self._failures:
            method = self._settings.method
            low, high = (method.min_backoff_s, method.max_backoff_s) if method else (1.0, WAIT_S_MAX)
            wait_s = min(low * (1 << min(self._failures - 1, 16)), high, WAIT_S_MAX)
            return self._clock() + wait_s * _uniform(0.75, 1.0)  # spreads many agents
        return min(self._token_due_s, self._secrets.due_s)

    def _signalled(self, number: int, _frame: object) -> None:
        self._news.set()
        if number in (signal.SIGTERM, signal.SIGINT):
            self._stopped = number
            if self._child is not None:
                self._child.ends(number)
            if self._asks:
                self._asks = False
                raise _Stopped
            return
        self._reads_anew = self._reads_anew or number == signal.SIGHUP
        if self._child is not None:
            self._child.signal(number)

    def _read_certificates(self) -> None:
        """Those of the listeners."""
        try:
            if self._proxy is not None:
                self._proxy.reload()
        except LocalError as error:
            log.error("the listeners go on with the certificates that they have: %s", error.message)

    @contextlib.contextmanager
    def _pid_file(self) -> Any:
        if not self._settings.pid_file:
            yield
            return
        path = Path(self._settings.pid_file)
        files.write(path, f"{os.getpid()}\n", mode=0o644)
        try:
            yield
        finally:
            path.unlink(missing_ok=True)

    # --- the token

    def _keep_token(self) -> None:
        """Have a token that is valid for a while. Raises HoldfastError."""
        if not self._wants_token or self._clock() < self._token_due_s:
            return
        auth: Mapping[str, Any]
        if self._token_s and self._client.token:
            with contextlib.suppress(Unauthenticated, PermissionDenied):
                auth = self._client.logical.write("auth/token/renew-self").auth or {}
                if int(auth.get("lease_duration") or 0) > self._token_s / 2 or self._login is None:
                    self._token_holds(auth)
                    return
        if self._login is None:
            found = self._client.logical.read("auth/token/lookup-self").data or {}
            self._token_holds({"lease_duration": found.get("ttl", 0), "renewable": found.get("renewable", False)})
            return
        auth = self._login.log_in()
        self._client.token = str(auth["client_token"])
        self._secrets.forget_leases()
        self._token_holds(auth)
        self._owed = list(self._settings.sinks)
        self._count("auth.success")
        log.info("logged in by %s", self._login.method.type)

    def _token_holds(self, auth: Mapping[str, Any]) -> None:
        """When to see to the token next."""
        duration_s = float(auth.get("lease_duration") or 0)
        if not duration_s:
            self._token_s, self._token_due_s = 0.0, float("inf")
        elif auth.get("renewable") or self._login is not None:
            self._token_s = duration_s if auth.get("renewable") else 0.0
            self._token_due_s = self._clock() + duration_s * (RENEW_AT if auth.get("renewable") else 0.9)
        else:
            self._token_s, self._token_due_s = 0.0, float("inf")  # it ends, and nothing can be done about it

    def _give_owed(self) -> HoldfastError | None:
        """Write the token into the sinks that do not have it yet; what kept one from it, which keeps nothing else."""
        owed, self._owed, problem = self._owed, [], None
        for sink in owed:
            try:
                self._give(sink)
            except HoldfastError as error:
                self._owed.append(sink)
                problem = error
        return problem

    def _give(self, sink: Sink) -> None:
        """Write the token into a file."""
        text = self._client.token
        if sink.wrap_ttl_s:
            config = dataclasses.replace(self._config, token=text, wrap_ttl_s=sink.wrap_ttl_s)
            with Client(config) as client:
                wrapped = client.logical.write("sys/wrapping/wrap", {"token": text}).wrap_info
            text = json.dumps(wrapped)
        files.write(Path(sink.path), text, mode=sink.mode)

    # --- templates

    def _fill(self) -> None:
        """Fill all templates, write what differs, and tell who wants to know. One that cannot be filled keeps no other
        file waiting; then it raises why (HoldfastError)."""
        texts: list[tuple[Rendered, str]] = []
        problems: list[HoldfastError] = []
        with self._asking():
            self._secrets.begin()
            for one, template in self._templates:
                try:
                    texts.append((one, self._text(one, template)))
                except Unauthenticated:
                    raise
                except HoldfastError as error:
                    problems.append(error)
        self._secrets.end(all_filled=not problems)
        commands: dict[str, Rendered] = {}
        for one, text in texts:
            try:
                if not one.destination or not self._written(one, text):
                    continue
            except LocalError as error:
                problems.append(error)
                continue
            self._untold = True
            log.info("wrote %s", one.destination)
            if one.command:
                commands.setdefault(str(one.command), one)
        for one in commands.values():
            carry_out(one)
        if problems:
            raise problems[0]
        if self._child is not None:
            variables = {one.variable: text for one, text in texts if one.variable}
            if done := self._child.have(variables):
                log.info("the program was %s", done)
            elif self._untold:
                self._child.files_changed()
            self._untold = False

    def _text(self, one: Rendered, template: Template) -> str:
        try:
            return template.render()
        except TemplateError as error:
            raise TemplateError(f"the template for {one.destination or one.variable}: {error}") from None

    def _written(self, one: Rendered, text: str) -> bool:
        path = Path(one.destination)
        changed = files.write(
            path, text, mode=one.mode, user=one.user, group=one.group, backup=one.backup,
            makes_folders=one.makes_folders,
        )  # fmt: skip
        if one.mode is None and one.destination not in self._public and files.is_public(path):
            self._public.add(one.destination)
            log.warning('everybody on this machine can read %s: give its template perms, such as "0600"', path)
        return changed
