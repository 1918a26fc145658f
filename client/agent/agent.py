"""The agent's main loop, which maintains a token, renders templates, and supervises a child program.

Any possible change (a secret, the token, a signal, the child's exit) sets one event. All templates are then rendered
again from cached secrets, and only changed files are written.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import math
import os
import secrets
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holdfast.client.agent import files
from holdfast.client.agent.blocks import invalid_configuration
from holdfast.client.agent.certificates import IncompleteCertificate
from holdfast.client.agent.change_signal import ChangeSignal
from holdfast.client.agent.extra_files import ExtraFiles
from holdfast.client.agent.fetcher import Pending
from holdfast.client.agent.login import Login
from holdfast.client.agent.persistence import PersistentCache
from holdfast.client.agent.program import Child, connection_variables, run_template_command
from holdfast.client.agent.quiescence import Quiescence
from holdfast.client.agent.secrets import Secrets
from holdfast.client.agent.settings import AgentSettings, Sink, TemplateSettings
from holdfast.client.agent.templates import AgentTemplate, FileWrite, Rendering, TemplateFailed
from holdfast.client.agent.tls_files import TlsFiles
from holdfast.client.cli.tls_skip_verify import trust_presented_certificate
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal import RENEW_AT
from holdfast.client.sync import Client
from holdfast.client.system import signals
from holdfast.common.clock import elapsed_s
from holdfast.common.systemd import NOTIFY_SOCKET, ServiceManager
from holdfast.proto.errors import HoldfastError, PermissionDenied, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.agent.proxy.proxy import Proxy

log = logging.getLogger("holdfast.agent")

WAIT_S_MAX = 60.0
"""The maximum retry backoff, and the longest the loop sleeps before it checks the clock, in seconds."""

HANDLED = signals.available("SIGTERM", "SIGINT", "SIGHUP", "SIGUSR1", "SIGUSR2")

_uniform = secrets.SystemRandom().uniform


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


class Agent:
    """The agent. `config` says how to reach the cluster; its token is used if no auth method is configured.

    like_vault: the connection settings as Vault Agent would read them. They replace `config` if the cluster that they
    lead to is in Vault mode, unless `config` leads to one that is not.

    Raises one LocalError that lists `settings.problems` and every unusable template, auth method and TLS file, before
    any secret is read or any file is written.
    """

    def __init__(
        self,
        settings: AgentSettings,
        config: ClientConfig,
        environment: Mapping[str, str],
        *,
        like_vault: ClientConfig | None = None,
        clock: Callable[[], float] = elapsed_s,
        wall_clock: Callable[[], float] = _unix_s,
    ) -> None:
        self._settings = settings
        self._environment = environment
        self._like_vault = None if like_vault == config else like_vault
        self._vault_mode: bool | None = None
        self._clock = clock
        self._unix_offset_s = wall_clock() - clock()
        self._wakeup = ChangeSignal()
        self._stopped = 0
        self._service_manager = ServiceManager(environment.get(NOTIFY_SOCKET, ""))
        self._reported_status = ""
        problems = list(settings.problems)
        self._login: Login | None = None
        if settings.method is not None:
            with _collect(problems):
                self._login = Login(settings.method, config)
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
        self._secrets = Secrets(
            self._client,
            clock=clock,
            wall_clock=wall_clock,
            news=self._wakeup.set,
            interval_s=settings.interval_s,
            renew_at=settings.renew_at,
        )
        self._secrets.stop_blocking()
        self._templates: list[AgentTemplate] = []
        for spec in settings.templates:
            with _collect(problems):
                self._templates.append(AgentTemplate(spec, self._secrets, environment, wall_clock))
        if problems:
            self._client.close()
            raise invalid_configuration(problems)
        self._extra_files = ExtraFiles()
        self._needs_certificate = settings.skip_verify
        self._child = None if settings.program is None else Child(settings.program, environment, self._wakeup.set)
        self._token_due_s = 0.0 if self._wants_token else math.inf
        self._token_s = 0.0
        self._failures = 0
        self._retry_at_s = math.inf
        self._began_s = 0.0
        self._is_pending = False
        """A template awaits a response, so the last iteration did not complete its attempt."""
        self._extra_paths: dict[AgentTemplate, set[str]] = {}
        """The files of `writeToFile` in each template's last rendering."""
        self._incomplete_paths: set[str] = set()
        """Those of the pending templates. Writing only the other templates' parts would damage them."""
        self._logging_in = False
        self._pending_sinks: list[Sink] = []
        self._files_changed = False
        self._interruptible = False
        self._reload_requested = False
        self._public: set[str] = set()
        self._waits = {id(spec): Quiescence(*spec.wait_s) for spec in settings.templates if spec.wait_s}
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
                self._select_cluster()
                self._listen()
                return self._until_stopped()
            finally:
                self._service_manager.notify_stopping()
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
        if not self._failures:  # otherwise the backoff applies
            self._token_due_s = 0.0
            self._wakeup.set()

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
        status = "Retrying after an error: see the log" if self._failures else "Running"
        if self._stopped or status == self._reported_status or (self._is_pending and not self._failures):
            return
        if not self._reported_status:
            self._service_manager.notify_ready()
        self._service_manager.notify_status(status)
        self._reported_status = status

    def _run_once(self) -> int | None:
        """Run one iteration. Return the exit code if it was the last."""
        if self._stopped:
            return 0 if self._child is None else self._child_stopped()
        if self._child is not None and (ended := self._child.exit_code) is not None:
            log.info("the program exited with code %d", ended)
            return ended
        if self._reload_requested:
            self._reload_requested = False
            with self._service_manager.reloading() if self._reported_status else contextlib.nullcontext():
                self._read_certificates()
        self._follow_tls_files()
        self._began_s = self._clock()
        if self._retry_at_s <= self._began_s:
            self._retry_at_s = math.inf
        self._logging_in = True
        try:
            with self._allow_interrupt():
                if self._failures or not self._wants_token:
                    self._select_cluster()
                self._trust_node()
                self._take_over()
                self._keep_token()
                if self._wants_token:
                    self._like_vault = None  # never change clusters after a login
                self._logging_in = False
                problem = self._write_pending_sinks()
            self._render_all()
            if problem is not None:
                raise problem
        except _Stopped:
            self._wakeup.set()
        except HoldfastError as error:
            if isinstance(error, Unauthenticated):
                self._token_due_s = 0.0  # the token was revoked or expired early
            self._failed(error)
        else:
            if self._is_pending:
                return None
            self._failures = 0
            self._retry_at_s = math.inf
            if self._settings.once and self._child is None:
                return 0
        return None

    def _child_stopped(self) -> int:
        assert self._child is not None
        self._child.stop()
        return self._child.exit_code or 0

    def _failed(self, error: Exception) -> None:
        """Log the error and schedule a retry, or raise it if the agent is configured to exit."""
        if self._retry_at_s == math.inf:  # other work during the backoff uses up no retry
            self._failures += 1
            self._retry_at_s = self._clock() + self._backoff_s()
        self._needs_certificate = self._settings.skip_verify  # the node, or its certificate, may have changed
        log.warning("failed, will retry: %s", error)
        if self._logging_in and self._settings.method is not None:
            self._count("auth.failure")
            exits = self._settings.method.exits
        else:
            exits = self._settings.exits and (
                isinstance(error, TemplateFailed) or self._failures > self._settings.retries
            )
        if exits:
            raise error

    def _backoff_s(self) -> float:
        method = self._settings.method
        low, high = (method.min_backoff_s, method.max_backoff_s) if method else (1.0, WAIT_S_MAX)
        return min(low * (1 << min(self._failures - 1, 16)), high, WAIT_S_MAX) * _uniform(0.75, 1.0)  # jitter

    def _next_s(self) -> float:
        """Return the clock time of the next scheduled work. Only work that has just failed waits for the backoff."""
        renewals = [self._token_due_s, self._secrets.due_s]
        if self._retry_at_s != math.inf:
            renewals = [due_s for due_s in renewals if due_s > self._began_s and not self._logging_in]
        waits = [wait.due_s for wait in self._waits.values() if wait.due_s > self._began_s]
        return min([self._retry_at_s, *renewals, *waits])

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
        config = trust_presented_certificate(self._config)
        self._needs_certificate = False
        if config != self._client_config:
            self._replace_client(config, self._client.token)

    def _replace_client(self, config: ClientConfig, token: str) -> None:
        previous, self._client = self._client, Client(dataclasses.replace(config, token=token))
        self._client_config = config
        self._secrets.use_client(self._client)
        previous.close()

    # --- Vault mode

    def _ask_vault_mode(self, config: ClientConfig) -> bool | None:
        from holdfast.client.agent.vault_mode import ask_vault_mode

        return ask_vault_mode(config, verify=not self._settings.skip_verify)

    def _is_without_vault_mode(self, config: ClientConfig) -> bool:
        from holdfast.client.agent.vault_mode import is_without_vault_mode

        return is_without_vault_mode(config, verify=not self._settings.skip_verify)

    def _select_cluster(self) -> None:
        """Switch to Vault Agent's reading of the connection settings, if it leads to a cluster in Vault mode."""
        if self._like_vault is None or (is_on := self._ask_vault_mode(self._like_vault)) is None:
            return
        config, self._like_vault = self._like_vault, None
        if not is_on:
            return
        if config.targets != self._config.targets and self._is_without_vault_mode(self._config):
            log.info("staying with %s, which is not in Vault mode", ", ".join(self._config.targets))
            return
        log.info("using %s, which is in Vault mode, as Vault Agent would", ", ".join(config.targets))
        self._vault_mode = True
        self._config = dataclasses.replace(config, wrap_ttl_s=0, token=self._config.token)
        self._tls_files = TlsFiles(config)
        self._replace_client(self._config, self._config.token)
        self._needs_certificate = self._settings.skip_verify
        if self._login is not None:
            self._login.use(config)
        if self._proxy is not None:
            self._proxy.close()
            self._listen()

    def _in_vault_mode(self) -> bool:
        """Return whether the agent's cluster is in Vault mode. Its first response holds until the agent restarts."""
        if self._vault_mode is None:
            self._vault_mode = self._ask_vault_mode(self._config)
            if self._vault_mode is False and self._waits:
                log.warning("template.wait is ignored, because the cluster is not in Vault mode")
        return bool(self._vault_mode)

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
        self._persistent.save(
            {
                "owner": self._owner(),
                "token": self._client.token,
                "secrets": self._secrets.export(self._unix_offset_s),
                "responses": [] if cache is None else cache.export(self._unix_offset_s),
            }
        )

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
                data = client.logical.read("auth/token/lookup-self").data or {}
        except (Unauthenticated, PermissionDenied):
            return False
        self._client.token = token
        self._schedule_renewal({"lease_duration": data.get("ttl", 0), "renewable": data.get("renewable", False)})
        self._pending_sinks = list(self._settings.sinks)
        return True

    # --- the token

    def _keep_token(self) -> None:
        """Renew the token or log in again, if that is due. Raises HoldfastError."""
        if not self._wants_token or self._clock() < self._token_due_s:
            return
        auth: Mapping[str, Any]
        if self._token_s and self._client.token:
            with contextlib.suppress(Unauthenticated, PermissionDenied):
                auth = self._client.logical.write("auth/token/renew-self").auth or {}
                if int(auth.get("lease_duration") or 0) > self._token_s / 2 or self._login is None:
                    self._schedule_renewal(auth)
                    return
        if self._login is None:
            token_data = self._client.logical.read("auth/token/lookup-self").data or {}
            self._schedule_renewal(
                {"lease_duration": token_data.get("ttl", 0), "renewable": token_data.get("renewable", False)}
            )
            return
        auth = self._login.log_in(self._client_config if self._settings.skip_verify else None)
        self._client.token = str(auth["client_token"])
        self._secrets.clear_leases()
        self._schedule_renewal(auth)
        self._pending_sinks = list(self._settings.sinks)
        self._count("auth.success")
        log.info("logged in with %s", self._login.method.type)

    def _schedule_renewal(self, auth: Mapping[str, Any]) -> None:
        """Schedule the next renewal or login from the token's TTL."""
        duration_s = float(auth.get("lease_duration") or 0)
        if not duration_s:
            self._token_s, self._token_due_s = 0.0, float("inf")
        elif auth.get("renewable") or self._login is not None:
            self._token_s = duration_s if auth.get("renewable") else 0.0
            self._token_due_s = self._clock() + duration_s * (RENEW_AT if auth.get("renewable") else 0.9)
        else:
            self._token_s, self._token_due_s = 0.0, float("inf")  # it will expire, and cannot be replaced

    def _write_pending_sinks(self) -> HoldfastError | None:
        """Write the token to the sinks that lack it. Return any error, so that it does not block the templates."""
        owed, self._pending_sinks, problem = self._pending_sinks, [], None
        for sink in owed:
            try:
                self._write_sink(sink)
            except HoldfastError as error:
                self._pending_sinks.append(sink)
                problem = error
        return problem

    def _write_sink(self, sink: Sink) -> None:
        """Write the token to a sink, wrapped if so configured."""
        text = self._client.token
        if sink.wrap_ttl_s:
            config = dataclasses.replace(self._client_config, token=text, wrap_ttl_s=sink.wrap_ttl_s)
            with Client(config) as client:
                wrapped = client.logical.write("sys/wrapping/wrap", {"token": text}).wrap_info
            text = json.dumps(wrapped)
        files.write(Path(sink.path), text, mode=sink.mode, user=sink.user, group=sink.group)

    # --- templates

    def _render_all(self) -> None:
        """Render all templates, write the changed files, run their commands, and notify the child.

        A failing or pending template does not block the others. The first HoldfastError is raised at the end.
        """
        with self._allow_interrupt():
            self._secrets.begin()
            renderings, problems = self._render_templates()
            if self._waits and self._in_vault_mode():
                renderings = [rendering for rendering in renderings if self._is_due(rendering)]
        self._secrets.end(all_filled=not (problems or self._is_pending))
        changed_extra_files = self._write_extra_files(renderings, problems)
        commands: dict[str, TemplateSettings] = {}
        for rendering in renderings:
            spec = rendering.spec
            changed = any(write.path in changed_extra_files for write in rendering.writes)
            try:
                if spec.destination and self._write_file(spec, rendering.text):
                    log.info("wrote %s", spec.destination)
                    changed = True
            except LocalError as error:
                problems.append(error)
                continue
            self._files_changed |= changed
            if changed and spec.command:
                commands.setdefault(str(spec.command), spec)
        for spec in commands.values():
            succeeded = run_template_command(spec, self._command_environment())
            if not succeeded and self._settings.exits and not self._settings.once and self._in_vault_mode():
                problems.append(TemplateFailed(f"the command for {spec.destination} failed."))
        failure = next((problem for problem in problems if isinstance(problem, TemplateFailed)), None)
        if failure is not None:
            raise failure
        if self._child is not None:
            self._update_child(self._child, renderings, has_problems=bool(problems))
        if problems:
            raise problems[0]

    def _update_child(self, child: Child, renderings: Sequence[Rendering], *, has_problems: bool) -> None:
        """Start the program once all templates are rendered. Later, a failing one withholds no other change from it."""
        if (has_problems or self._is_pending) and not child.has_started:
            return
        if self._is_pending and not (has_problems or self._failures):
            return  # the request may only be slow
        variables = {rendering.spec.variable: rendering.text for rendering in renderings if rendering.spec.variable}
        is_complete = all(spec.variable in variables for spec in self._settings.templates if spec.variable)
        if is_complete and (done := child.have(variables)):
            log.info("the program was %s", done)
        elif self._files_changed:
            child.files_changed()
        self._files_changed = False

    def _is_due(self, rendering: Rendering) -> bool:
        wait = self._waits.get(id(rendering.spec))
        return wait is None or wait.admits(rendering, self._clock())

    def _command_environment(self) -> dict[str, str]:
        settings = self._settings
        own = connection_variables(self._config, ca_directory=settings.ca_directory, skip_verify=settings.skip_verify)
        return {**own, **os.environ}

    def _render_templates(self) -> tuple[list[Rendering], list[HoldfastError]]:
        """Render every template in memory. Return the results, and the errors of the templates that failed."""
        renderings: list[Rendering] = []
        problems: list[HoldfastError] = []
        self._is_pending = False
        self._incomplete_paths = set()
        for template in self._templates:
            try:
                renderings.append(template.render())
                self._extra_paths[template] = {write.path for write in renderings[-1].writes}
            except Pending:
                self._is_pending = True
                self._incomplete_paths.update(self._extra_paths.get(template, ()))
            except IncompleteCertificate as incomplete:
                self._secrets.discard_certificate(incomplete)
                return self._render_templates()  # earlier templates may have used that certificate
            except Unauthenticated:
                raise
            except HoldfastError as error:
                problems.append(error)
        return renderings, problems

    def _write_extra_files(self, renderings: Sequence[Rendering], problems: list[HoldfastError]) -> set[str]:
        """Write the files of `writeToFile`, and return the paths that changed. Errors are added to `problems`."""
        by_path: dict[str, list[FileWrite]] = {}
        for rendering in renderings:
            for write in rendering.writes:
                by_path.setdefault(write.path, []).append(write)
        changed = set()
        for path, writes in by_path.items():
            try:
                if path not in self._incomplete_paths and self._extra_files.write(writes):
                    log.info("wrote %s", path)
                    changed.add(path)
            except LocalError as error:
                problems.append(error)
        return changed

    def _write_file(self, spec: TemplateSettings, text: str) -> bool:
        path = Path(spec.destination)
        changed = files.write(
            path,
            text,
            mode=spec.mode,
            user=spec.user,
            group=spec.group,
            keeps_owner=True,
            backup=spec.backup,
            makes_folders=spec.makes_folders,
        )
        if spec.mode is None and spec.destination not in self._public and files.is_public(path):
            self._public.add(spec.destination)
            log.warning('%s is world-readable: set perms in its template, such as "0600"', path)
        return changed
