"""The agent's main loop, which maintains a token, renders templates, and supervises a child program.

Requests and commands run in the background. Their results, a changed secret, a signal and the child's exit all set one
event, and only the loop changes the state.
"""

import contextlib
import dataclasses
import json
import logging
import os
import signal
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, wait
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holdfast.client.agent import files
from holdfast.client.agent.blocks import invalid_configuration
from holdfast.client.agent.change_signal import SIGNAL_CHECK_S, ChangeSignal
from holdfast.client.agent.commands import Commands
from holdfast.client.agent.health import Health
from holdfast.client.agent.login import AutoAuth
from holdfast.client.agent.outputs import Outputs
from holdfast.client.agent.persistence import PersistentCache
from holdfast.client.agent.program import Child, connection_variables
from holdfast.client.agent.secrets import Secrets
from holdfast.client.agent.settings import AgentSettings, Sink
from holdfast.client.agent.templates import AgentTemplate, TemplateFailed
from holdfast.client.agent.tls_files import TlsFiles
from holdfast.client.cli.tls_skip_verify import trust_presented_certificate
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal import background
from holdfast.client.renewal.login import forget_rejections
from holdfast.client.renewal.own_token import OwnToken
from holdfast.client.renewal.schedule import OVERDUE_S, Backoff, Retry, Settling, State, jitter
from holdfast.client.sync import Client
from holdfast.client.system import signals
from holdfast.common.clock import elapsed_s
from holdfast.common.systemd import NOTIFY_SOCKET, ServiceManager
from holdfast.proto.errors import HoldfastError, PermissionDenied, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from holdfast.client.agent.proxy.proxy import Proxy
    from holdfast.client.api import Logical

log = logging.getLogger("holdfast.agent")


WAIT_S_MAX = 60.0
"""The maximum retry backoff, and the longest the loop sleeps before it checks the clock, in seconds."""

HANDLED = signals.available("SIGTERM", "SIGINT", "SIGHUP", "SIGUSR1", "SIGUSR2")


class _Stopped(BaseException):
    """A termination signal arrived during a request to the cluster."""


@contextlib.contextmanager
def _collect(problems: list[str]) -> Iterator[None]:
    """Record a LocalError instead of raising it."""
    try:
        yield
    except LocalError as error:
        problems.append(error.message)


def _unix_s() -> float:
    return datetime.now(UTC).timestamp()


def _backoff(settings: AgentSettings) -> Backoff:
    method = settings.method
    return Backoff(
        min_s=method.min_backoff_s if method else 1.0,
        max_s=min(method.max_backoff_s, WAIT_S_MAX) if method else WAIT_S_MAX,
        jitter=jitter,
    )


class Agent:
    """The agent. `config` says how to reach the cluster; its token is used if no auth method is configured.

    Raises one LocalError that lists `settings.problems` and every unusable template, auth method and TLS file, before
    any secret is read or any file is written.
    """

    def __init__(
        self,
        settings: AgentSettings,
        config: ClientConfig,
        environment: Mapping[str, str],
        *,
        clock: Callable[[], float] = elapsed_s,
        wall_clock: Callable[[], float] = _unix_s,
    ) -> None:
        self._settings = settings
        self._environment = environment
        self._clock = clock
        self._unix_offset_s = wall_clock() - clock()
        self._wakeup = ChangeSignal()
        self._stopped = 0
        self._service_manager = ServiceManager(environment.get(NOTIFY_SOCKET, ""))
        self._reported_status = ""
        problems = list(settings.problems)
        self._login: AutoAuth | None = None
        if settings.method is not None:
            with _collect(problems):
                self._login = AutoAuth(settings.method, config)
        self._wants_token = bool(settings.method or settings.templates or settings.program)
        if self._wants_token and settings.method is None and not config.token:
            problems.append("no token is set: add an auto_auth.method, or set HOLDFAST_TOKEN.")
        self._proxy: Proxy | None = None
        if settings.proxy.listeners:
            from holdfast.client.agent.proxy.server import check_tls

            with _collect(problems):
                check_tls(settings.proxy.listeners)
        self._config = dataclasses.replace(config, wrap_ttl_s=0, token="" if self._login else config.token)
        self._client_config = self._config
        self._tls_files = TlsFiles(config)
        try:
            self._client = Client(self._config)
        except LocalError as error:
            problems.append(error.message)
            self._client = Client(ClientConfig())  # never used: it only lets the templates be checked too
        backoff = _backoff(settings)
        self._secrets = Secrets(
            self._client,
            clock=clock,
            wall_clock=wall_clock,
            news=self._wakeup.set,
            interval_s=settings.interval_s,
            renew_at=settings.renew_at,
            stale_s=settings.stale_s,
            vault_timing=settings.vault_timing,
            backoff=backoff,
            on_error=self._on_request_error,
        )
        self._secrets.stop_blocking()
        templates: list[AgentTemplate] = []
        for spec in settings.templates:
            with _collect(problems):
                templates.append(AgentTemplate(spec, self._secrets, environment, wall_clock))
        if problems:
            self._client.close()
            raise invalid_configuration(problems)
        self._outputs = Outputs(
            templates,
            self._secrets,
            settings,
            backoff=backoff,
            clock=clock,
            wait_for=self._wait_for,
        )
        self._commands = Commands(settings.templates, self._command_environment, self._wakeup.set)
        self._needs_certificate = settings.skip_verify
        self._child = None if settings.program is None else Child(settings.program, environment, self._wakeup.set)
        self._token = OwnToken(self._log_in if self._login else None, backoff, clock, self._wakeup.set)
        self._rejected_token: str | None = None
        self._has_token = False
        """The token was usable in the last iteration. Nothing is requested or rendered without one."""
        self._connection_retry = Retry(backoff)
        self._sink_retry = Retry(backoff)
        self._child_retry = Retry(backoff)
        self._reload = Settling()
        self._variables: Mapping[str, str] | None = None
        """The program's variables at the last reload."""
        self._child_updates: list[tuple[Future[bool] | None, bool]] = []
        """For each reload that the program has yet to get: its last command, and whether a file changed."""
        self._health = Health()
        self._began_s = clock()
        self._has_stalled = False
        """A step of this iteration was slow, and the results that arrived meanwhile are yet to be rendered."""
        self._exit_error: HoldfastError | None = None
        """A login's error during such a step, if the agent is configured to exit on it."""
        self._pending_sinks: list[Sink] = []
        self._files_changed = False
        self._interruptible = False
        self._reload_requested = False
        self._persistent = None if settings.proxy.persist is None else PersistentCache(settings.proxy.persist)
        self._inherited: Mapping[str, Any] | None = None

    # --- main loop

    def run(self) -> int:
        """Run until a signal arrives, the child exits, or `exit_after_auth` is satisfied. Return the exit code.

        Raises the last error if the agent is configured to exit on failure.
        """
        if self._child is not None:
            self._child.ignored = signals.ignored(HANDLED)
        for number in HANDLED:
            signal.signal(number, self._signalled)
        with self._pid_file():
            try:
                self._inherited = None if self._persistent is None else self._persistent.load()
                self._listen()
                return self._until_stopped()
            finally:
                self._has_token = False  # ends the renewals
                self._service_manager.notify_stopping()
                self._commands.finish()
                if self._child is not None:
                    self._child.stop()  # first, because it may use the proxy until it exits
                if self._proxy is not None:
                    self._proxy.close()
                self._persist()
                self._secrets.close()
                self._client.close()

    def _listen(self) -> None:
        if not self._settings.proxy.listeners:
            return
        from holdfast.client.agent.proxy.proxy import Proxy

        self._proxy = Proxy(
            self._settings.proxy,
            self._config,
            verify=not self._settings.skip_verify,
            own=lambda: self._client.token,
            ended=self._on_token_invalid,
            quits=lambda: os.kill(os.getpid(), signal.SIGTERM),
            cache_changed=(lambda: None) if self._persistent is None else self._wakeup.set,
        )

    def _count(self, name: str) -> None:
        if self._proxy is not None:
            self._proxy.metrics.count(name)

    def _on_token_invalid(self) -> None:
        self._rejected_token = self._client.token
        self._wakeup.set()

    def _on_request_error(self, error: HoldfastError) -> None:
        if isinstance(error, Unauthenticated):
            self._on_token_invalid()
        if isinstance(error, Unavailable):
            self._needs_certificate = self._settings.skip_verify  # the node, or its certificate, may have changed

    @contextlib.contextmanager
    def _allow_interrupt(self) -> Iterator[None]:
        """Allow a termination signal to interrupt the enclosed requests, which may be slow."""
        self._interruptible = True
        try:
            if self._stopped:
                raise _Stopped
            yield
        finally:
            self._interruptible = False

    def _wait_for[T](self, step: Callable[[], T]) -> T:
        """Run a step that may stall, such as a file write. Meanwhile, keep the token and the leases alive."""
        overdue_s = self._clock() + OVERDUE_S
        result = background.start(step, lambda: None)
        while wait([result], SIGNAL_CHECK_S).not_done:
            if self._has_token and self._exit_error is None and not self._exits_when_complete:
                self._keep_inputs()
            if self._clock() >= overdue_s:
                self._update_health([max(state, State.STALE) for state in self._health.templates])
        return result.result()

    def _keep_inputs(self) -> None:
        self._has_stalled = True
        try:
            self._keep_token()
        except HoldfastError as error:
            self._exit_error = error
        if self._token.input.state(self._clock()) <= State.STALE:
            self._secrets.begin()

    def _until_stopped(self) -> int:
        while True:
            self._wakeup.clear()
            code = self._run_once()
            self._persist()
            self._report_status()
            if code is not None:
                return code
            self._wakeup.wait(max(0.0, min(self._next_s() - self._clock(), WAIT_S_MAX)))

    def _report_status(self) -> None:
        """Startup ends with the first attempt, even a failed one, so that an outage does not make the unit time out."""
        states = {self._health.login, *self._health.templates}
        is_failing = bool(states & {State.STALE, State.FAILED} or self._child_retry.failures)
        is_starting = State.PENDING in states or not (self._reported_status or self._commands.is_idle)
        if is_starting and not self._reported_status and self._has_token and self._secrets.is_settling:
            return
        is_starting |= self._child is not None and not self._child.has_started
        status = "Retrying after an error: see the log" if is_failing else "Running"
        if self._stopped or status == self._reported_status or (is_starting and not is_failing):
            return
        if not self._reported_status:
            self._service_manager.notify_ready()
        self._service_manager.notify_status(status)
        self._reported_status = status

    def _run_once(self) -> int | None:
        """Run one iteration. Return the exit code if it was the last."""
        if self._stopped and self._exits_when_complete:
            log.error("the agent was stopped before it had written all its files")
            return 128 + self._stopped
        if self._stopped:
            return 0 if self._child is None else self._child_stopped()
        if self._child is not None and (ended := self._child.exit_code) is not None:
            log.info("the program exited with code %d", ended)
            return ended
        if self._exit_error is not None:
            raise self._exit_error
        if self._reload_requested:
            self._reload_requested = False
            with self._service_manager.reloading() if self._reported_status else contextlib.nullcontext():
                self._read_certificates()
            self._retry_all()
        self._follow_tls_files()
        self._began_s = self._clock()
        self._has_stalled = False
        try:
            self._maintain()
        except _Stopped:
            self._wakeup.set()
            return None
        self._update_health(self._outputs.states())
        is_complete = max([self._health.login, *self._health.templates]) <= State.STALE and not self._pending_sinks
        if not (self._exits_when_complete and is_complete):
            return None
        self._commands.finish()  # without further requests, whose failure would keep the agent from exiting
        # The injector gives its init container the sidecar's commands, which may signal a program that has not started.
        if self._commands.has_failed and not self._environment.get("KUBERNETES_SERVICE_HOST"):
            log.error("all files are written, but a template's command failed: correct it, and run it yourself")
            return 1
        return 0

    @property
    def _exits_when_complete(self) -> bool:
        return self._settings.once and self._child is None

    def _maintain(self) -> None:
        """Do the work that is due. Raises HoldfastError if the agent is configured to exit on a failure."""
        is_connected = self._connect()
        if self._wants_token and (is_connected or self._token.input.value is not None):
            self._keep_token()
        self._has_token = self._token.input.state(self._clock()) <= State.STALE
        if self._has_token:
            self._write_pending_sinks()
            self._render()
        self._run_commands()
        if self._child is not None and (self._has_token or self._child.is_restarting):
            self._update_child(self._child)

    def _connect(self) -> bool:
        """Trust the cluster, and take over a saved state. Return whether that is done."""
        retry = self._connection_retry
        if retry.failures and self._clock() < retry.due_s:
            return False
        try:
            with self._allow_interrupt():
                self._trust_node()
                self._take_over()
        except HoldfastError as error:
            retry.fail(error, self._clock())
            self._login_failed(error, retry.failures)
            return False
        retry.reset()
        return True

    def _retry_all(self) -> None:
        self._connection_retry.reset()
        self._sink_retry.reset()
        forget_rejections()
        if self._token.input.request is None:
            self._token.retry()
        self._secrets.retry()
        self._outputs.check_all()

    def _update_health(self, templates: list[State]) -> None:
        login = self._token.input.state(self._clock()) if self._wants_token else State.CURRENT
        if self._connection_retry.failures or self._sink_retry.failures:
            login = State.FAILED
        best = State.CURRENT if self._has_token else State.PENDING
        self._health = Health(login, [max(state, best) for state in templates])
        if self._proxy is not None:
            self._proxy.health = self._health

    def _child_stopped(self) -> int:
        assert self._child is not None
        self._child.stop()
        return self._child.exit_code or 0

    def _failed(self, error: HoldfastError, attempts: int) -> None:
        """Log the error, and raise it if the agent is configured to exit."""
        log.warning("failed, will retry: %s", error)
        if self._settings.exits and (isinstance(error, TemplateFailed) or attempts > self._settings.retries):
            raise error

    def _login_failed(self, error: HoldfastError, attempts: int) -> None:
        self._needs_certificate = self._settings.skip_verify
        if self._settings.method is None:
            self._failed(error, attempts)
            return
        log.warning("failed, will retry: %s", error)
        self._count("auth.failure")
        if self._settings.method.exits:
            raise error

    def _next_s(self) -> float:
        """Return the clock time of the next scheduled work."""
        if self._has_stalled:
            return self._clock()
        token = self._token.input
        times = [self._clock() + WAIT_S_MAX, self._connection_retry.due_s, self._reload.due_s]
        if self._wants_token and (token.value is not None or not self._connection_retry.failures):
            times += [token.due_s, token.next_change_s(self._began_s)]
        if self._has_token:
            times += [self._outputs.due_s, self._sink_retry.due_s]
        if self._child_retry.due_s > self._began_s:
            times.append(self._child_retry.due_s)
        return min(times)

    def _signalled(self, number: int, _frame: object) -> None:
        self._wakeup.set()
        if number in (signal.SIGTERM, signal.SIGINT):
            self._stopped = number
            if self._child is not None:
                self._child.begin_shutdown(number)
            if self._interruptible:
                self._interruptible = False
                raise _Stopped
            return
        self._reload_requested = self._reload_requested or number == signals.named("SIGHUP")
        if self._child is not None:
            self._child.signal(number)

    def _read_certificates(self) -> None:
        """Reload the listeners' TLS certificates."""
        try:
            if self._proxy is not None:
                self._proxy.reload()
        except LocalError as error:
            log.error("the listeners keep their current certificates: %s", error.message)

    def _follow_tls_files(self) -> None:
        """Reconnect if the CA or the client certificate has changed. The token and the leases remain."""
        try:
            if (config := self._tls_files.reload(self._config)) is None:
                return
            if self._proxy is not None:
                self._proxy.reconnect(config)
            self._replace_client(config, self._client.token)
        except LocalError as error:
            log.error("connections to the cluster keep their current TLS files: %s", error.message)
            return
        self._config = config
        self._needs_certificate = self._settings.skip_verify
        if self._login is not None:
            self._login.use(config)
        log.info("reloaded the TLS files for the cluster")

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

    def _trust_node(self) -> None:
        """With `tls_skip_verify`, trust the certificate that a node presents now. Raises Unavailable."""
        if not self._needs_certificate or not self._wants_token:
            return
        config = self._wait_for(partial(trust_presented_certificate, self._config))
        self._needs_certificate = False
        if config != self._client_config:
            self._replace_client(config, self._client.token)

    def _replace_client(self, config: ClientConfig, token: str) -> None:
        previous, self._client = self._client, Client(dataclasses.replace(config, token=token))
        self._client_config = config
        self._secrets.use_client(self._client)
        self._token.retry()
        previous.close()

    # --- cache.persist

    def _owner(self) -> list[Any]:
        """Identify the cluster and the login. A saved token is never sent to another cluster."""
        method = self._settings.method
        login = method and [method.type, method.mount, method.namespace, str(method.config.get("role", ""))]
        return [sorted(self._config.targets), self._config.namespace, login]

    def _persist(self) -> None:
        if self._persistent is None or self._inherited is not None or (self._wants_token and not self._client.token):
            return
        cache = None if self._proxy is None else self._proxy.cache
        state = {
            "owner": self._owner(),
            "token": self._client.token,
            "secrets": self._secrets.export(self._unix_offset_s),
            "responses": [] if cache is None else cache.export(self._unix_offset_s),
        }
        self._wait_for(partial(self._persistent.save, state))

    def _take_over(self) -> None:
        """Continue with the token and the leases that an earlier agent saved, if valid. Raises HoldfastError."""
        if (state := self._inherited) is None or self._persistent is None:
            return
        if state["owner"] == self._owner() and self._adopt_token(state["token"]):
            self._secrets.restore(state["secrets"], self._unix_offset_s)
            if self._proxy is not None and self._proxy.cache is not None:
                self._proxy.cache.restore(state["responses"], self._unix_offset_s)
            self._persistent.imported()
            log.info("took over the token and the leases in the persistent cache")
        self._inherited = None

    def _adopt_token(self, token: str) -> bool:
        """Use a saved token instead of logging in, and return whether it is usable. Raises HoldfastError."""
        if self._login is None:
            return token == self._client.token
        try:
            with Client(dataclasses.replace(self._client_config, token=token)) as client:
                self._token.adopt(lambda: contextlib.nullcontext(client.logical))
        except Unauthenticated, PermissionDenied:
            return False
        self._client.token = token
        self._pending_sinks = list(self._settings.sinks)
        return True

    # --- the token

    def _keep_token(self) -> None:
        """Record the result of a renewal or a login, and start the next one if it is due."""
        try:
            if token := self._token.collect():
                self._use_token(token)
        except HoldfastError as error:
            self._login_failed(error, self._token.input.failures)
        if self._rejected_token == self._client.token:
            self._rejected_token = None
            self._token.suspect()
        if self._token.input.due_s <= self._clock():
            self._token.send(partial(self._connect_for_token, self._client))

    def _log_in(self) -> Mapping[str, Any]:
        assert self._login is not None
        return self._login.log_in(self._client_config if self._settings.skip_verify else None)

    @contextlib.contextmanager
    def _connect_for_token(self, client: Client) -> Iterator[Logical]:
        """A renewal must present the certificate of its login."""
        if self._login is None or not self._login.has_own_certificate:
            yield client.logical
            return
        with self._login.connect(client.token, self._client_config if self._settings.skip_verify else None) as own:
            yield own.logical

    def _use_token(self, token: str) -> None:
        assert self._login is not None
        self._client.token = token
        self._secrets.clear_leases()
        self._pending_sinks = list(self._settings.sinks)
        self._sink_retry.reset()
        self._count("auth.success")
        log.info("logged in with %s", self._login.method.type)

    def _write_pending_sinks(self) -> None:
        """Write the token to the sinks that lack it."""
        if self._sink_retry.failures and self._clock() < self._sink_retry.due_s:
            return
        problem = None
        pending = self._pending_sinks  # a login during a slow write starts a new list
        for sink in list(pending):
            try:
                self._write_sink(sink)
                pending.remove(sink)
            except HoldfastError as error:
                problem = error
        if problem is None:
            self._sink_retry.reset()
            return
        self._on_request_error(problem)
        self._sink_retry.fail(problem, self._clock())
        self._failed(problem, self._sink_retry.failures)

    def _write_sink(self, sink: Sink) -> None:
        """Write the token to a sink, wrapped if so configured."""
        text = self._client.token
        if sink.wrap_ttl_s:
            config = dataclasses.replace(self._client_config, token=text, wrap_ttl_s=sink.wrap_ttl_s)
            with self._allow_interrupt(), Client(config) as client:
                wrapped = self._wait_for(partial(client.logical.write, "sys/wrapping/wrap", {"token": text})).wrap_info
            text = json.dumps(wrapped)
        self._wait_for(partial(files.write, Path(sink.path), text, mode=sink.mode, user=sink.user, group=sink.group))

    # --- templates

    def _render(self) -> None:
        update = self._outputs.update()
        for spec in update.changed:
            self._files_changed = True
            self._commands.add(spec)
        for error, attempts in update.failures:
            self._failed(error, attempts)

    def _run_commands(self) -> None:
        """Start the commands of the changed files, once the secrets that change with them have arrived."""
        for spec in self._commands.collect():
            if self._settings.exits and not self._settings.once:
                self._failed(TemplateFailed(f"the command for {spec.destination} failed."), 1)
        variables = self._outputs.variables
        is_wanted = self._files_changed or self._commands.can_start or variables != self._variables
        if self._exits_when_complete and State.PENDING in self._outputs.states():
            is_wanted = False  # a command may need all files, and runs only once
        is_settling = self._has_stalled or self._secrets.is_settling
        if not self._reload.admits(self._clock(), is_wanted=is_wanted, is_settling=is_settling):
            return
        last_command = self._commands.start()
        if self._child is not None and self._child.has_started:
            self._child_updates.append((last_command, self._files_changed))
        self._variables = variables
        self._files_changed = False

    def _update_child(self, child: Child) -> None:
        """Start the program once all templates are rendered. Later, it gets each change after that one's commands."""
        if self._child_retry.failures and self._clock() < self._child_retry.due_s:
            return
        due = [(command, changed) for command, changed in self._child_updates if command is None or command.done()]
        self._child_updates = [update for update in self._child_updates if update not in due]
        if child.has_started:
            is_due = bool(due) or child.is_restarting
        else:
            is_rendered = all(state <= State.STALE for state in self._outputs.states())
            is_due = is_rendered and self._commands.is_idle and not self._files_changed
        if not is_due:
            return
        variables = self._outputs.variables
        if variables is None:
            self._variables = None  # their return causes another reload
        try:
            action = child.update(child.variables if variables is None else variables)
        except LocalError as error:
            self._child_retry.fail(error, self._clock())
            self._failed(error, self._child_retry.failures)
            return
        self._child_retry.reset()
        if action:
            log.info("the program was %s", action)
        elif any(changed for _, changed in due):
            child.files_changed()

    def _command_environment(self) -> dict[str, str]:
        settings = self._settings
        own = connection_variables(self._config, ca_directory=settings.ca_directory, skip_verify=settings.skip_verify)
        return {**os.environ, **own} if self._config.context else {**own, **os.environ}
