"""Third-party engines that a configuration can load."""

from collections.abc import Sequence
from typing import Any

from holdfast.core.plugin import HandlerContext, Login, Operation, OperationSpec, PathSpec, Response, StorageView, Text

__version__ = "1.2.3"

LOGIN_S = 600


class NotesEngine:
    """Stores one text for each name."""

    type = "notes"

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                "{name}",
                {
                    Operation.READ: OperationSpec(self._read, "Read a note."),
                    Operation.UPDATE: OperationSpec(self._write, "Keep a note.", {"text": Text("The note.")}),
                },
                "A note.",
            ),
        )

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={"text": (await view.get(ctx.fields["name"]) or b"").decode()})

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put(ctx.fields["name"], ctx.data["text"].encode())
        return Response()


class DoorMethod:
    """Accepts a login under any name, and grants the policy p0 for LOGIN_S seconds."""

    type = "door"
    kind = "auth"
    help = "Lets everybody in."

    def paths(self) -> list[PathSpec]:
        login = OperationSpec(self._login, "Log in.", alias=lambda ctx: ctx.fields["name"])
        return [PathSpec("login/{name}", {Operation.UPDATE: login}, "Logs in.", unauthenticated=True)]

    async def _login(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(login=Login(alias=ctx.fields["name"], policies=("p0",), ttl_s=LOGIN_S))


notes = NotesEngine()


class AnotherKv(NotesEngine):
    type = "kv"


class Malformed(NotesEngine):
    type = "malformed"

    def paths(self) -> Sequence[PathSpec]:
        return (PathSpec("{a}/{a}", {}),)


class Untyped(NotesEngine):
    type = "untyped"

    def paths(self) -> Sequence[PathSpec]:
        takes: Any = {"text": "The note."}
        return (PathSpec("{name}", {Operation.UPDATE: OperationSpec(self._write, "Keep a note.", takes)}),)


class Shouting(NotesEngine):
    type = "NOTES"


def fails() -> NotesEngine:
    raise RuntimeError("no licence")


NOTHING = 5
