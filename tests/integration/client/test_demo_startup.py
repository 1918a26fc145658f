"""`make run` on a busy machine, and after a run that ended during its setup."""

import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from holdfast.client.demo import Demo, new_cluster
from holdfast.client.local import LocalCluster
from holdfast.client.local import cluster as local
from holdfast.client.local.node import LocalClusterError


class StalledClock:
    """A clock on which the first pause takes `stall_s`. By default, that exceeds every default timeout."""

    def __init__(self, stall_s: float = local.START_S + 1, after_pause: Callable[[], None] = lambda: None) -> None:
        self._after_pause = after_pause
        self._stall_s = stall_s
        self._stalled_s = 0.0

    def monotonic(self) -> float:
        return time.monotonic() + self._stalled_s

    def sleep(self, seconds: float) -> None:
        self._stalled_s = self._stall_s
        time.sleep(seconds)
        self._after_pause()


def interrupt(*_arguments: object) -> None:
    raise KeyboardInterrupt


def test_slow_and_interrupted_setup_is_completed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(local, "time", StalledClock())
    with new_cluster(tmp_path / "demo", 1, ()) as cluster:
        with monkeypatch.context() as patch:
            patch.setattr(local, "time", StalledClock())
            patch.setattr(cluster, "ready_s", 30)
            with pytest.raises(LocalClusterError, match="node-1 has not learned of the initialization after 30 s"):
                cluster.unseal(cluster.nodes[0], ["share"])
        with monkeypatch.context() as patch:
            patch.setattr(Demo, "_show", interrupt)
            with pytest.raises(KeyboardInterrupt):
                Demo(cluster).bring_up()
        Demo(cluster).bring_up()
        printed = " ".join(capfd.readouterr().out.split())
        assert "password correct-horse-battery-staple" in printed
        assert (tmp_path / "demo/audit/node-1.log").stat().st_size

        commands: list[tuple[str, ...]] = []
        monkeypatch.setattr(Demo, "_show", lambda _demo, *arguments: commands.append(arguments[:2]))
        Demo(cluster).bring_up()
        assert commands == [("kv", "get"), ("operator", "raft")], "a completed step is not repeated"


def test_node_may_take_two_minutes_to_listen(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with LocalCluster.create(tmp_path / "local", 1) as cluster:
        (node,) = cluster.nodes
        clock = StalledClock(120, after_pause=lambda: node.signal(signal.SIGCONT))
        monkeypatch.setattr(local, "time", clock)
        node.start()
        node.signal(signal.SIGSTOP)
        cluster.wait_listening()
        assert clock.monotonic() > time.monotonic() + 100, "the wait included the stall"
        node.kill()


def test_timeout_of_a_node_without_log_lines_has_a_reason(tmp_path: Path) -> None:
    with LocalCluster.create(tmp_path / "local", 1) as cluster:
        (node,) = cluster.nodes
        node.start()
        node.signal(signal.SIGSTOP)
        node.log_file.unlink()
        with pytest.raises(LocalClusterError, match="has logged nothing"):
            cluster.wait_listening(0)
        node.kill()
