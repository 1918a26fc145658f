"""The agent's child program, and the commands that run after a file is rendered.

The child gets secrets in its environment, is restarted or signalled when they change, and receives the agent's signals.
"""

import contextlib
import logging
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future

from holdfast.client.agent.settings import Program, TemplateSettings
from holdfast.client.config import CONTEXT_VARIABLE, ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal import background
from holdfast.client.system import programs, signals

log = logging.getLogger("holdfast.agent")

STOP_S = 30.0
"""How long a program has to exit before it is killed."""


class Child:
    """The supervised child program.

    environment: the agent's own environment.
    ended: called from another thread when the program exits.
    ignored: the signals that the program inherits as ignored.
    """

    def __init__(self, program: Program, environment: Mapping[str, str], ended: Callable[[], None]) -> None:
        self._program = program
        self._environment = environment
        self._ended = ended
        self._process: subprocess.Popen[bytes] | None = None
        self._variables: Mapping[str, str] = {}
        self._stopping: Future[None] | None = None
        self._terminating = False
        self._already_signalled = False
        self._held: list[int] | None = None
        self.ignored: list[signal.Signals] = []

    def have(self, variables: Mapping[str, str]) -> str:
        """Like `update`, but wait until a restart is complete."""
        action = self.update(variables)
        if self._stopping is None:
            return action
        self._stopping.result()
        return self.update(variables)

    def update(self, variables: Mapping[str, str]) -> str:
        """Start the program with these environment variables or, if they have changed, restart or signal it as
        configured. A restart stops the program in the background: call this again after `ended`.

        Returns a description of the action for the log, or "" if nothing was done. Raises LocalError if the program
        cannot be started.
        """
        if self._process is None:
            self._start(variables)
            return "started"
        if self._stopping is not None:
            if not self._stopping.done():
                return ""
            self._start(variables)
            self._stopping = None
            return "restarted, because its secrets changed"
        if variables == self._variables:
            return ""
        if self._program.on_change == "restart":
            self._variables = dict(variables)
            self._stopping = background.start(self._stop, self._ended)
            return "asked to stop for a restart"
        self._variables = dict(variables)
        if self._program.on_change == "ignore":
            return ""
        self.signal(getattr(signal, self._program.on_change))
        return f"sent {self._program.on_change}, because its secrets changed"

    def files_changed(self) -> None:
        """Send the configured change signal, if any, because rendered files changed."""
        if self._process is not None and self._program.on_change.startswith("SIG"):
            self.signal(getattr(signal, self._program.on_change))

    @property
    def has_started(self) -> bool:
        """Whether the program has been started."""
        return self._process is not None

    @property
    def variables(self) -> Mapping[str, str]:
        """The variables that the program has, or is being restarted for."""
        return self._variables

    @property
    def is_restarting(self) -> bool:
        """Whether the program has been asked to stop, and `update` has yet to start it again."""
        return self._stopping is not None

    @property
    def exit_code(self) -> int | None:
        """The exit code in the shell's convention, or None while the program runs."""
        code = None if self._process is None or self.is_restarting else self._process.poll()
        return 128 - code if code is not None and code < 0 else code

    def signal(self, number: int) -> None:
        """Forward a signal to the program. While the program is being started, hold the signal until it runs."""
        if self._held is not None:
            self._held.append(number)
        elif self._process is not None and self._process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                if self._program.grouped:
                    programs.signal_group(self._process.pid, number)
                else:
                    self._process.send_signal(number)

    def begin_shutdown(self, number: int) -> None:
        """Prevent further starts after a termination signal. Call this from the signal handler."""
        self._terminating = True
        self._already_signalled = number == signal.SIGINT and not self._program.grouped and signals.is_in_foreground()

    def stop(self) -> None:
        """Stop the program, and kill it after STOP_S."""
        if self._stopping is None:
            self._stop()
        else:
            self._stopping.result()
            self._stopping = None

    def _stop(self) -> None:
        if self._process is None:
            return
        if not self._already_signalled:  # a second signal makes many programs abort their cleanup
            self.signal(getattr(signal, self._program.stop_signal))
        end_s = time.monotonic() + STOP_S
        try:
            self._process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        while self._program.grouped and programs.group_is_running(self._process.pid):  # some outlive the shell
            if time.monotonic() > end_s:
                with contextlib.suppress(ProcessLookupError):
                    programs.signal_group(self._process.pid, signals.named("SIGKILL"))
                return
            time.sleep(0.02)

    def _start(self, variables: Mapping[str, str]) -> None:
        if self._terminating:
            return
        self._variables = dict(variables)
        held: list[int] = []  # on a busy machine, the program can be ready for signals before Popen returns
        self._held = held
        try:
            with signals.ignoring(self.ignored):
                self._process = process = subprocess.Popen(  # noqa: S603  (the configuration says what to run)
                    list(self._program.command),
                    env={**self._environment, **variables},
                    process_group=0 if self._program.grouped else None,
                )
        except OSError, ValueError:
            raise LocalError(f"cannot run {self._program.command[0]}.", field="exec") from None
        finally:
            self._held = None
        for number in dict.fromkeys(held):
            self.signal(number)
        threading.Thread(target=self._wait, args=(process,), daemon=True).start()

    def _wait(self, process: subprocess.Popen[bytes]) -> None:
        process.wait()
        if process is self._process:
            self._ended()


def run_template_command(one: TemplateSettings, environment: Mapping[str, str] | None = None) -> bool:
    """Run a template's command after its file changed, and return whether it succeeded. A failure is logged."""
    shell = isinstance(one.command, str)
    try:
        with subprocess.Popen(one.command, shell=shell, env=environment, process_group=0) as process:  # noqa: S603
            try:
                code = process.wait(one.command_s)
            except BaseException:
                programs.signal_group(process.pid, signals.named("SIGKILL"))
                raise
    except (OSError, subprocess.TimeoutExpired) as problem:
        log.error("the command for %s failed: %s", one.destination, type(problem).__name__)
        return False
    if code:
        log.error("the command for %s exited with code %d", one.destination, code)
    return not code


def connection_variables(config: ClientConfig, *, ca_directory: str, skip_verify: bool) -> dict[str, str]:
    """Return the variables with which a template's command reaches the agent's cluster. They include no token."""
    if config.context:  # an address would be combined with a token variable that the agent itself ignores
        return {CONTEXT_VARIABLE: config.context}
    variables = {
        "VAULT_ADDR": config.url(config.locate(config.targets[0])),
        "VAULT_NAMESPACE": config.namespace,
        "VAULT_CACERT": config.ca_file,
        "VAULT_CAPATH": ca_directory,
        "VAULT_CLIENT_CERT": config.client_cert_file,
        "VAULT_CLIENT_KEY": config.client_key_file,
        "VAULT_TLS_SERVER_NAME": config.tls_server_name,
        "VAULT_SKIP_VERIFY": "true" if skip_verify else "",
    }
    return {name: str(value) for name, value in variables.items() if value}
