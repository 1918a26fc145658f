"""Calls the plugin process of a database connection.

A process is initialized once, because plugins cache their sessions. Other details, including a rotated password, start
another process, and the previous one ends when its calls have returned.
"""

import asyncio
import contextlib
import hashlib
import itertools
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

import grpc
import msgspec
from google.protobuf.message import DecodeError

from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, NothingDone
from holdfast.core.plugin_host.connection import Connection
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.core.plugin_host.rpc import RpcError
from holdfast.engines.database.binary import details
from holdfast.engines.database.records import Config
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, InvalidArgument, Unavailable
from holdfast.proto.v1 import plugin_database_pb2 as pb

KIND = "database"

_SERVICE = "/dbplugin.v5.Database/"
_IDLE_S = 300.0
"""When an unused process ends. This also closes the database sessions of a disabled mount."""

_REPLY_BYTES_MAX = 1024 * 1024
_REPORTED = (grpc.StatusCode.INTERNAL, grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNKNOWN)


class _Process(NamedTuple):
    mount_uuid: str
    connection: str
    key: str


class Processes:
    """The processes of all connections. host: None outside a node's main process."""

    def __init__(self, host: PluginHost | None) -> None:
        self.host = host
        self._current: dict[tuple[str, str], tuple[_Process, asyncio.TimerHandle]] = {}
        self._calls = Counter[_Process]()
        self._restarts = Counter[tuple[str, str]]()
        """How often each connection was restarted during a call. It is part of the key of its processes."""
        self._trials = itertools.count()

    async def initialize(self, config: Config, until: Deadline, *, verify: bool) -> dict[str, Any]:
        """Let a new process validate a connection, and return the details that it wants stored. Raises NothingDone."""
        with contextlib.ExitStack() as stack:
            _, _, result = await self._connect(config, until, stack, verify=verify, trial=f"/{next(self._trials)}")
            return details.from_struct(result.details)

    async def call(self, config: Config, method: str, argument: Any, until: Deadline, credential: str = "") -> bytes:
        """Call a connection's plugin once. credential: a secret in the argument.

        Raises NothingDone before the call, FailedPrecondition for the plugin's error, and Unavailable without a reply.
        """
        with contextlib.ExitStack() as stack:
            process, connection, _ = await self._connect(config, until, stack, verify=bool(config.next_password))
            owner = process[:2]
            self.retire(*owner)
            self._current[owner] = process, asyncio.get_running_loop().call_later(_IDLE_S, self.retire, *owner)
            try:
                return await _send(connection, method, argument, until, config, credential)
            except HoldfastError:
                if config.next_password:  # the other password may have become the valid one
                    self.retire(*owner)
                raise

    def restart(self, mount_uuid: str, connection: str) -> None:
        """Give a connection's next call a new process, even if the present one is still busy."""
        if any(process[:2] == (mount_uuid, connection) for process in self._calls):
            self._restarts[mount_uuid, connection] += 1
        self.retire(mount_uuid, connection)

    def retire(self, mount_uuid: str, connection: str) -> None:
        """End a connection's process once it is idle."""
        if current := self._current.pop((mount_uuid, connection), None):
            process, timer = current
            timer.cancel()
            self._end_if_unused(process)

    async def _connect(
        self, config: Config, until: Deadline, stack: contextlib.ExitStack, *, verify: bool, trial: str = ""
    ) -> tuple[_Process, Connection, pb.DatabaseSetup]:
        """Return a process that runs at least until `stack` closes. During a root rotation, try both passwords."""
        assert config.binary is not None
        restarts = self._restarts[config.binary.mount_uuid, config.binary.connection]
        candidates = dict(_candidates(config, verify=verify, suffix=f"/{restarts}{trial}"))
        errors = []
        for process in sorted(candidates, key=self._is_current, reverse=True):
            self._calls[process] += 1
            stack.callback(self._release, process)
            try:
                connection, result = await self._start(config, process, candidates[process])
                until.remaining_s()  # raises if the start took too long
            except Fatal:
                raise
            except HoldfastError as error:
                errors.append(error)
            else:
                return process, connection, result
        raise NothingDone(errors[0])

    async def _start(
        self, config: Config, process: _Process, setup: pb.DatabaseSetup
    ) -> tuple[Connection, pb.DatabaseSetup]:
        async def set_up(connection: Connection) -> tuple[Connection, pb.DatabaseSetup]:
            try:
                reply = await _send(connection, "Initialize", setup, Deadline(SIDE_EFFECT_S), config)
            except FailedPrecondition as error:
                raise InvalidArgument(f"error creating database object: {error.message}", field="data") from None
            connection.shutdown_method = f"{_SERVICE}Close"
            return connection, pb.DatabaseSetup.FromString(reply)

        assert config.binary is not None
        if self.host is None:
            raise FailedPrecondition("this process runs no binary plug-ins")
        name, version = config.plugin_name, config.binary.version
        return await self.host.connect(process.mount_uuid, KIND, name, version, set_up, key=process.key)

    def _is_current(self, process: _Process) -> bool:
        return process in self._current.get(process[:2], ())

    def _release(self, process: _Process) -> None:
        self._calls -= Counter((process,))
        self._end_if_unused(process)

    def _end_if_unused(self, process: _Process) -> None:
        if self.host is not None and not self._calls[process] and not self._is_current(process):
            self.host.release(process.mount_uuid, process.key)


def _candidates(config: Config, *, verify: bool, suffix: str) -> Iterator[tuple[_Process, pb.DatabaseSetup]]:
    assert config.binary is not None
    for password in config.target.passwords:
        sent = config.settings | ({"password": password} if password else {})
        digest = hashlib.sha256(msgspec.msgpack.encode((config.plugin_name, config.binary, sent, verify))).hexdigest()
        process = _Process(config.binary.mount_uuid, config.binary.connection, digest + suffix)
        yield process, pb.DatabaseSetup(details=details.to_struct(sent), verify=verify)


async def _send(
    connection: Connection, method: str, argument: Any, until: Deadline, config: Config, credential: str = ""
) -> bytes:
    """Make one call. A plugin that has not replied SIDE_EFFECT_S after the deadline is killed, to end its work."""
    timeout_s = until.remaining_s() + SIDE_EFFECT_S
    try:
        reply = await connection.call(_SERVICE + method, argument.SerializeToString(), timeout_s)
    except RpcError as error:
        if error.code in _REPORTED:
            message = await asyncio.to_thread(details.redact_message, error.message, config, credential)
            raise FailedPrecondition(f"the plug-in {config.plugin_name} reported: {message}") from None
        connection.fail(f"a call ended with {error.code.name}")
    else:
        if _is_valid_reply(method, reply):
            return reply
        connection.fail(f"its reply to {method} is malformed or too large")
    raise Unavailable(f"the plug-in {config.plugin_name} did not respond: see plugin_failed in the leader's log")


def _is_valid_reply(method: str, reply: bytes) -> bool:
    """Return whether a reply can be decoded, and whether its details can be stored and sent to the next process."""
    if len(reply) > _REPLY_BYTES_MAX:
        return False
    try:
        if method == "Initialize":
            details.to_struct(details.from_struct(pb.DatabaseSetup.FromString(reply).details))
        elif method == "NewUser":
            pb.DatabaseUser.FromString(reply)
    except DecodeError, ValueError, InvalidArgument:
        return False
    return True
