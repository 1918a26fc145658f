"""The host of binary plugins, with a real plugin that is built on Vault's SDK."""

import asyncio
import functools
import hashlib
import os
import signal
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
import structlog
from support.pytest_plugins.prerequisites import require
from support.sample_plugins import binary as plugins

from holdfast.core.plugin_host import catalog, connection, process
from holdfast.core.plugin_host import plugin_host as host
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.plugin_host import PluginHost, Settings
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotLeader, Unavailable


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plugins")
    return directory, Entry("secret", "test", plugins.SECRETS, plugins.install(directory, plugins.SECRETS))


class Harness:
    def __init__(self, directory, entry):
        self.records, self.term, self.entry = {}, 1, entry
        self.host = PluginHost(Settings(directory=directory, user=None), read=self.records.get, check=self.check)
        self.register()

    def check(self):
        if not self.term:
            raise NotLeader("deposed")
        return self.term

    def configure(self, **changes):
        self.host.settings = replace(self.host.settings, **changes)

    def register(self, **changes):
        entry = msgspec.structs.replace(self.entry, **changes)
        self.records[catalog.record_path("secret", "test")] = catalog.encode(entry)

    async def connect(self, mount="mount"):
        async def setup(started):
            await started.channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=30)
            return started

        return await self.host.connect(mount, "secret", "test", "", setup)


@pytest.fixture
def harness(installed):
    return Harness(*installed)


def stops_host(test):
    @functools.wraps(test)
    async def run(harness, **arguments):
        try:
            await test(harness, **arguments)
        finally:
            await harness.host.stop()

    return run


def proc(started, name):
    return Path(f"/proc/{started._child.pid}/{name}")


async def until_closed(started):
    async with asyncio.timeout(30):
        while not started.closed:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@stops_host
async def test_each_mount_has_one_process_which_stop_removes(harness):
    first, same, other = await asyncio.gather(harness.connect(), harness.connect(), harness.connect("other"))
    assert first is same
    assert proc(first, "") != proc(other, "")
    paths = [proc(first, ""), first._directory]
    await harness.host.stop()
    assert not any(path.exists() for path in paths)


@stops_host
async def test_process_inherits_no_variables_or_descriptors(harness, monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "of the node")
    harness.configure(allowed_env=frozenset({"REGION"}))
    harness.register(env=("REGION=west",))
    with (tmp_path / "key").open("w") as key:
        os.set_inheritable(key.fileno(), True)
        started = await harness.connect()
    variables = proc(started, "environ").read_text().strip("\0").split("\0")
    assert [item for item in variables if not item.startswith(("VAULT_", "PLUGIN_", "TMPDIR="))] == ["REGION=west"]
    assert tmp_path / "key" not in [link.resolve() for link in proc(started, "fd").iterdir()]


@stops_host
async def test_separate_user_has_no_privileges_and_cannot_list_sockets(harness):
    require("root")
    harness.configure(user=(65534, 65534))
    started = await harness.connect()
    await started.serve(None)
    status = dict(line.split(":", 1) for line in proc(started, "status").read_text().splitlines())
    assert set(status["Uid"].split() + status["Gid"].split()) == {"65534"}
    assert (status["Groups"].strip(), int(status["CapPrm"], 16)) == ("", 0)
    assert started._directory.stat().st_mode & 0o777 == 0o711
    assert (started._private / "plugin").is_socket()
    (callbacks,) = (path for path in started._directory.iterdir() if path.is_socket())
    assert callbacks.name not in proc(started, "net/unix").read_text()


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"sha256": "0" * 64}, "registered SHA-256"),
        ({"command": "missing"}, "cannot open"),
        ({"command": "link"}, "cannot open"),
        ({"command": "../plugin"}, "not a file name"),
        ({"env": ("LD_PRELOAD=library",)}, "LD_PRELOAD are not allowed"),
        ({"args": ("-x",)}, "arguments are not allowed"),
    ],
)
@stops_host
async def test_rejected_entry_does_not_run(harness, installed, changes, message):
    if not (link := installed[0] / "link").exists():
        link.symlink_to(plugins.SECRETS)
    harness.register(**changes)
    with pytest.raises(FailedPrecondition, match=message):
        await harness.connect()


def use_script(harness, directory, script):
    (directory / "script").write_text(f"#!/bin/sh\n{script}\n")
    (directory / "script").chmod(0o755)
    harness.configure(directory=directory)
    harness.register(command="script", sha256=hashlib.sha256((directory / "script").read_bytes()).hexdigest())


@pytest.mark.parametrize("script", ["exit 1", "sleep 60", "echo '1|5|unix|/other/socket|grpc|'; sleep 60"])
@stops_host
async def test_invalid_handshake_is_rejected(harness, tmp_path, monkeypatch, script):
    monkeypatch.setattr(connection, "START_S", 0.5)
    use_script(harness, tmp_path, script)
    with pytest.raises(FailedPrecondition, match="handshake"):
        await harness.connect()


@pytest.mark.parametrize("log_output", [False, True])
@stops_host
async def test_flood_kills_the_plugin_and_output_is_logged_only_on_request(harness, tmp_path, log_output):
    use_script(harness, tmp_path, "echo hunter2 >&2; head -c 20000000 /dev/zero >&2; sleep 60")
    harness.configure(log_output=log_output)
    with structlog.testing.capture_logs() as logs, pytest.raises((Unavailable, FailedPrecondition)):
        await harness.connect()
    assert "it flooded its output" in [entry.get("reason") for entry in logs]
    assert ("hunter2" in str(logs)) == log_output


@stops_host
async def test_verified_copy_cannot_change(harness, tmp_path):
    use_script(harness, tmp_path, "original")
    executable = process.Executable(harness.host.settings, harness.host.lookup("secret", "test"))
    use_script(harness, tmp_path, "altered")
    assert b"original" in os.pread(executable.descriptor, 100, 0)
    with pytest.raises(PermissionError):
        os.pwrite(executable.descriptor, b"x", 0)


@stops_host
async def test_first_crash_restarts_and_second_backs_off(harness, monkeypatch):
    monkeypatch.setattr(host, "BACKOFF_S_MIN", 60)
    for _ in range(2):
        started = await harness.connect()
        os.kill(started._child.pid, signal.SIGKILL)
        await until_closed(started)
    with pytest.raises(Unavailable, match="can be restarted in"):
        await harness.connect()
    assert not (await harness.connect("other")).closed


@stops_host
async def test_hung_process_is_killed(harness, monkeypatch):
    monkeypatch.setattr(connection, "HEALTH_INTERVAL_S", 0.05)
    started = await harness.connect()
    monkeypatch.setattr(connection, "HEALTH_TIMEOUT_S", 0.1)
    os.kill(started._child.pid, signal.SIGSTOP)
    await until_closed(started)


@stops_host
async def test_reload_and_loss_of_leadership_end_the_process(harness):
    first, other = await harness.connect(), await harness.connect("other")
    harness.records[catalog.RELOAD_PATHS[0]] = msgspec.msgpack.encode(catalog.Reloads({"mount": "1"}))
    second = await harness.connect()
    assert (first.closed, second.closed, other.closed) == (True, False, False)
    harness.term = 0
    harness.host.end_stale()
    assert (second.closed, other.closed) == (True, True)
    with pytest.raises(NotLeader):
        await harness.connect()


@stops_host
async def test_rejected_setup_ends_the_process_without_backoff(harness):
    seen = []

    async def reject(started):
        seen.append(started)
        raise InvalidArgument("wrong password")

    for _ in range(3):
        with pytest.raises(InvalidArgument):
            await harness.host.connect("mount", "secret", "test", "", reject)
    assert [started.closed for started in seen] == [True] * 3
