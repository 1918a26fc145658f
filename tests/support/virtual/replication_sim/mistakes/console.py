"""Sends the operator's commands, with credentials that it generates from the unseal keys when it needs them."""

import asyncio
import enum
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from support.virtual.replication_sim.cluster import Cluster

from holdfast.client.cli.operator.keys import decode_token
from holdfast.core.request import Operation, Request, Response
from holdfast.gateways.common.snapshots import FORCE_PATH, SNAPSHOT_PATH
from holdfast.proto.errors import FailedPrecondition, Overloaded, PermissionDenied, Unauthenticated

REPLICATION = "sys/replication"
COMMAND_S = 30.0

_RATE_LIMIT_S = 61.0
_ROOT_CEREMONY = "sys/generate-root"
_OPERATION_CEREMONY = f"{REPLICATION}/dr/secondary/generate-operation-token"


class Credential(enum.Enum):
    ROOT_TOKEN = enum.auto()
    OPERATION_TOKEN = enum.auto()


class Effect(enum.Enum):
    """What the operator agrees to by sending a command."""

    NONE = enum.auto()
    REPLACE_DATA = enum.auto()
    DISCARD_UNSENT = enum.auto()
    DELETE_SAFETY_COPY = enum.auto()


@dataclass(frozen=True)
class Snapshot:
    """A snapshot file, and the unseal keys that may belong to it. epochs: the IDs of those that its cluster knew."""

    label: str
    parts: Sequence[bytes]
    shares: Sequence[str]
    epochs: frozenset[str]


@dataclass(frozen=True)
class Command:
    """One request of the operator. upload: the file of a restore. note: describes it in the trace."""

    cluster: Cluster
    path: str
    data: Mapping[str, Any] = field(default_factory=dict)
    operation: str = "update"
    credential: Credential = Credential.ROOT_TOKEN
    effect: Effect = Effect.NONE
    upload: Snapshot | None = None
    note: str = ""

    def __str__(self) -> str:
        shown = (f"{name}={value}" for name, value in self.data.items() if name not in ("token", "key", "nonce"))
        path = self.path.rpartition("/")[0] if self.effect is Effect.DELETE_SAFETY_COPY else self.path
        words = (self.operation, path.removeprefix(f"{REPLICATION}/"), *shown, self.note)
        return f"{self.cluster}: {' '.join(words)}".rstrip()


class Console:
    """The operator's tokens, and the requests that use them."""

    def __init__(self) -> None:
        self.root_tokens: list[str] = []
        self.operation_tokens: dict[Cluster, str] = {}

    def forget_tokens(self) -> None:
        self.root_tokens.clear()
        self.operation_tokens.clear()

    async def send(self, command: Command) -> Response:
        """Send a command with each known token until one is accepted, and finally with a new one."""
        for token in self._known_tokens(command):
            try:
                return await self.send_with(command, token)
            except (Unauthenticated, PermissionDenied) as error:
                if "secondary token" in error.message:
                    raise
        return await self.send_with(command, await self._generate_token(command))

    async def prepare(self, command: Command) -> None:
        """Generate a token in advance, so that a fault strikes the command and not the ceremony."""
        if not self._known_tokens(command):
            await self._generate_token(command)

    async def send_with(self, command: Command, token: str) -> Response:
        cluster, data = command.cluster, dict(command.data)
        if command.credential is Credential.OPERATION_TOKEN:
            data, token = data | {"dr_operation_token": token}, ""
        if command.path not in (SNAPSHOT_PATH, FORCE_PATH):
            return await cluster.request(command.operation, command.path, data, token=token, timeout_s=COMMAND_S)
        streams, request = cluster.running_node().snapshots, Request(operation=Operation.READ, path="", token=token)
        if command.upload is not None:
            return await cluster.run(streams.restore(request, _read(command.upload), force=command.path == FORCE_PATH))

        async def save() -> Response:
            return Response(data={"parts": [part.data async for part in streams.save(request)]})

        return await cluster.run(save())

    def _known_tokens(self, command: Command) -> list[str]:
        if command.credential is Credential.ROOT_TOKEN:
            return self.root_tokens[::-1]
        return [self.operation_tokens[command.cluster]] if command.cluster in self.operation_tokens else []

    async def _generate_token(self, command: Command) -> str:
        if command.credential is Credential.ROOT_TOKEN:
            self.root_tokens.append(token := await _hold_ceremony(command.cluster, _ROOT_CEREMONY))
        else:
            self.operation_tokens[command.cluster] = token = await _hold_ceremony(command.cluster, _OPERATION_CEREMONY)
        return token


async def _read(snapshot: Snapshot) -> AsyncIterator[bytes]:
    for part in snapshot.parts:
        yield part


async def _request_patiently(
    cluster: Cluster, operation: str, path: str, data: dict[str, Any] | None = None
) -> Response:
    """Send a request of a key ceremony. If it exceeds their rate limit, wait for the next minute and repeat it."""
    try:
        return await cluster.request(operation, path, data)
    except Overloaded:
        await asyncio.sleep(_RATE_LIMIT_S)
    return await cluster.request(operation, path, data)


async def _hold_ceremony(cluster: Cluster, path: str) -> str:
    """Generate a token from the unseal keys."""
    rejection = FailedPrecondition(f"{cluster} has no unseal keys")
    for share in cluster.shares:
        if (status := (await _request_patiently(cluster, "read", f"{path}/attempt")).data)["started"]:
            await _request_patiently(cluster, "delete", f"{path}/attempt", {"nonce": status["nonce"]})
        began = (await _request_patiently(cluster, "update", f"{path}/attempt")).data
        try:
            ended = await _request_patiently(
                cluster, "update", f"{path}/update", {"nonce": began["nonce"], "key": share}
            )
        except FailedPrecondition as error:
            rejection = error
        else:
            return decode_token(ended.data["encoded_token"], began["otp"])
    raise rejection
