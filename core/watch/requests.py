"""Keeps the requests of a watch in little memory."""

from collections.abc import Iterable, Iterator

import msgspec

from holdfast.core.request import Request


class WatchRequests:
    """A list of requests. Neighbors that differ only in their path share one object."""

    __slots__ = ("_paths", "_templates")

    def __init__(self, requests: Iterable[Request]) -> None:
        self._paths: list[str] = []
        self._templates: list[Request] = []
        shared = None
        for request in requests:
            template = msgspec.structs.replace(request, path="")
            if shared is None or template != shared:
                shared = template
            self._paths.append(request.path)
            self._templates.append(shared)

    def __len__(self) -> int:
        return len(self._paths)

    def __getitem__(self, index: int) -> Request:
        return msgspec.structs.replace(self._templates[index], path=self._paths[index])

    def __iter__(self) -> Iterator[Request]:
        return (self[index] for index in range(len(self)))
