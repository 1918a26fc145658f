"""`holdfast run`: secret changes after a long outage, signal forwarding and token renewal."""

import errno
import math
import os
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from unittest import mock

import pytest
from support.processes.running import eventually
from support.processes.signals import signal_to_another_thread
from support.virtual.virtual_agent import Cluster

from holdfast.client.agent import secrets, watches
from holdfast.client.cli.commands import run
from holdfast.client.results import KvEventKind, LogicalResponse
from holdfast.proto.errors import PermissionDenied, Unavailable


@pytest.fixture
def kept() -> run._Supervisor:
    return run._Supervisor(mock.Mock(), mock.Mock(due_s=0.0), mock.Mock(), threading.Event(), ["x"], "restart")


def test_watch_restarts_program_on_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "RETRY_S", 0.01)
    client, over, changed = mock.MagicMock(), threading.Event(), list[tuple[str, str]]()

    def events() -> Iterator[mock.Mock]:
        if client.kv.watch.call_count < 3:
            raise Unavailable("away")
        assert not changed
        yield mock.Mock(kind=KvEventKind.STANDING)
        over.set()
        raise PermissionDenied("no more")

    client.kv.watch.return_value.__enter__.return_value.events = events
    secrets.Watches(client, changed.append).watch({("secret", "app")})
    assert over.wait(30)
    eventually(lambda: len(changed) == 2, "the start and the end of the watch cause a read")
    assert (set(changed), client.kv.watch.call_count) == ({("secret", "app")}, 3)


def test_all_secrets_of_a_mount_are_watched() -> None:
    client, asked, over = mock.MagicMock(), list[tuple[str, str]](), threading.Event()
    places = {("secret", f"{number:03}") for number in range(230)} | {("other", "a")}

    def watch(names: Sequence[str], *, mount: str) -> None:
        assert len(names) <= 100
        asked.extend((mount, name) for name in names)
        if len(asked) == len(places):
            over.set()
        raise PermissionDenied("no more")

    client.kv.watch = watch
    secrets.Watches(client, lambda _: None).watch(places)
    assert over.wait(30)
    assert set(asked) == places


@pytest.mark.parametrize(
    ("error", "again_s"), [(Unavailable("away"), run.AGAIN_S), (PermissionDenied("no"), run.REJECTED_S)]
)
def test_failed_read_is_reported_and_retried(kept: run._Supervisor, error: Exception, again_s: float) -> None:
    cluster = Cluster(**{"kv/app": LogicalResponse({"A": "1"})})
    kept._secrets = cluster.secrets(backoff=run.BACKOFF)
    kept._read = lambda: dict(kept._secrets.fields("kv", "app", versioned=False))
    assert kept._refresh({}) == {"A": "1"}
    cluster.answers["kv/app"] = error
    cluster.now = 300
    assert kept._refresh({"A": "1"}) == {"A": "1"}
    assert kept._secrets.due_s == 300 + again_s
    cluster.answers["kv/app"] = LogicalResponse({"A": "2"})
    cluster.now += again_s
    assert kept._refresh({"A": "1"}) == {"A": "2"}
    kept._app.caution.assert_called_once()


@pytest.fixture
def _signals() -> Iterator[None]:
    """Restore this process's signal handlers afterwards."""
    mine = {number: signal.getsignal(number) for number in run.FORWARDED_SIGNALS}
    yield
    for number, handler in mine.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("_signals")
def test_program_exit_does_not_wait_for_cluster(tmp_path: Path) -> None:
    asked, over, answered = threading.Event(), threading.Event(), list[bool]()
    readers = list[threading.Thread]()

    def read() -> dict[str, str]:
        readers.append(threading.current_thread())
        asked.set()
        answered.append(over.wait(60))
        return {}

    def end() -> None:
        asked.wait(60)
        gate.open("w").close()

    os.mkfifo(gate := tmp_path / "gate")
    threading.Thread(target=end).start()
    app, known = mock.Mock(environment=os.environ), mock.Mock(due_s=0.0)
    command = [sys.executable, "-c", f"open({str(gate)!r}).read(); raise SystemExit(3)"]
    try:
        assert run._Supervisor(app, known, read, threading.Event(), command, "restart").run_until_exit({}) == 3
        assert answered == []
    finally:
        over.set()
    readers[0].join(60)
    assert not readers[0].is_alive()
    assert len(readers) == 1, "secrets are no longer read after the program has exited"


@pytest.mark.usefixtures("_signals")
def test_a_signal_is_forwarded_whichever_thread_receives_it() -> None:
    app, known = mock.Mock(environment=os.environ), mock.Mock(due_s=math.inf)
    supervisor = run._Supervisor(app, known, dict, threading.Event(), ["sleep", "30"], "ignore")
    with signal_to_another_thread(signal.SIGTERM, lambda: supervisor._process is not None):
        assert supervisor.run_until_exit({}) == -signal.SIGTERM


@pytest.mark.usefixtures("_signals")
def test_sandbox_may_lack_optional_features(monkeypatch: pytest.MonkeyPatch) -> None:
    for call in ("holdfast.client.system.parent_watch._call_kernel", "os.waitid"):
        monkeypatch.setattr(call, mock.Mock(side_effect=OSError(errno.ENOSYS, "Function not implemented")))
    app, known = mock.Mock(environment=os.environ), mock.Mock(due_s=math.inf)
    kept = run._Supervisor(app, known, dict, threading.Event(), ["sh", "-c", "exit 3"], "ignore")
    assert kept.run_until_exit({}) == 3


@pytest.mark.parametrize("in_front", [True, False])
def test_terminal_signal_is_not_forwarded(
    kept: run._Supervisor, monkeypatch: pytest.MonkeyPatch, *, in_front: bool
) -> None:
    monkeypatch.setattr(run.signals, "is_in_foreground", lambda: in_front)
    kept._replacing, kept._process = False, mock.Mock()
    kept._process.poll.return_value = None
    for number in (signal.SIGINT, signal.SIGTERM):
        kept._forward_signal(number, None)
    sent = [call.args[0] for call in kept._process.send_signal.call_args_list]
    assert sent == ([signal.SIGTERM] if in_front else [signal.SIGINT, signal.SIGTERM])


@pytest.mark.parametrize(
    ("number", "in_front", "ended_by"),
    [(signal.SIGUSR1, False, signal.SIGUSR1), (signal.SIGINT, True, signal.SIGTERM)],
    ids=["forwarded", "sent by the terminal"],
)
def test_a_signal_that_arrives_while_the_program_starts_reaches_it_once(
    monkeypatch: pytest.MonkeyPatch, number: int, ended_by: int, *, in_front: bool
) -> None:
    app = mock.Mock(environment=os.environ)
    supervisor = run._Supervisor(app, mock.Mock(), dict, threading.Event(), ["sleep", "600"], "restart")
    monkeypatch.setattr(run.signals, "is_in_foreground", lambda: in_front)
    monkeypatch.setattr(run, "kill_on_exit", lambda _pid: supervisor._forward_signal(number, None))
    with supervisor._start({}) as process:
        process.terminate()
    assert process.returncode == -ended_by


def test_splay_delays_a_change_but_not_beyond_the_lease(kept: run._Supervisor, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run, "elapsed_s", clock := mock.Mock(return_value=0.0))
    kept._splay = run.Splay(60, lambda: 0.5)
    kept._secrets = mock.Mock(leased_until_s=math.inf, is_settling=False)
    assert not kept._admits_change({"A": "new"}, {"A": "old"})
    clock.return_value = 30
    assert kept._admits_change({"A": "new"}, {"A": "old"})

    kept._secrets.leased_until_s = 70
    assert not kept._admits_change({"A": "new"}, {"A": "new"})
    kept._secrets.leased_until_s = 3600  # the successor's
    assert not kept._admits_change({"A": "newer"}, {"A": "new"})
    assert kept._splay.due_s == 40
