"""Lets subrequests reach a transit mount by its former paths, which secrets store in the names of their keys.

The named path is tried first. Ciphertext is authenticated, so trying several mounts cannot return a wrong value; that
is not true of other engines. Rewriting the secrets was rejected: a move cannot reach other clusters' local mounts.
"""

from collections.abc import Awaitable, Callable, Sequence

from holdfast.core.mounts.table import Mount, MountTable
from holdfast.proto.errors import NO_ROUTE, InvalidArgument, NotFound


def former_paths_after_move(mount: Mount, source: str, target: str) -> tuple[str, ...]:
    """Return the new value of `Mount.former_paths`."""
    if mount.type != "transit":
        return ()
    return tuple(path for path in (*mount.former_paths, source) if path != target)


async def follow_moves[T](
    table: MountTable,
    path: str,
    failure: InvalidArgument | NotFound,
    send: Callable[[str, str, Sequence[str]], Awaitable[T]],
) -> T:
    """Repeat a failed subrequest at the mounts that have left its path. Raise the first error that a mount returned.

    send: takes such a mount's path, the request's path within it, and the mount's former paths.
    """
    for current, mount in table.with_former_paths.items():
        for inner in (path.removeprefix(former) for former in mount.former_paths if path.startswith(former)):
            try:
                return await send(current, inner, mount.former_paths)
            except (InvalidArgument, NotFound) as error:
                if failure.details == NO_ROUTE:
                    failure = error
    raise failure
