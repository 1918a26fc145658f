"""Stores obligations in the formats of release 0.6.0, which each plugin's `LegacyQueue` reads."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.core.plugin.obligations import Obligation, ObligationStore
from holdfast.core.plugin.records import save
from holdfast.engines.gcp.obligations import to_deletion


@contextmanager
def legacy_obligations() -> Iterator[None]:
    """Make the `aws` and `gcp` engines and the cloud auth methods write old records in this context."""
    with mock.patch.object(ObligationStore, "save", _save):
        yield


async def _save(store: ObligationStore, view: StorageView, name: str, obligation: Obligation) -> None:
    await store.cancel(view, name)
    if store.plugin == "aws":  # an IAM user
        if obligation.search_until > obligation.due:
            view.put(due_at(obligation.search_until, "users", name), b"")
        view.put(due_at(obligation.due, "users", name), obligation.problem.encode())
    elif store.plugin == "gcp":
        save(view, f"doomed/{name}", to_deletion(obligation))
        view.put(due_at(obligation.due, "doomed", name), obligation.problem.encode())
    elif obligation.target:  # an auth method's previous key
        retired = {"format": 1, **obligation.target, "due": obligation.due, "problem": obligation.problem}
        view.put("retired-key/root", msgspec.msgpack.encode(retired))
