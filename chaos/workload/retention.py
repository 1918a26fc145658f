"""The retention workload: objects that must outlast the run, and that a fast clock would remove."""

import threading
from dataclasses import dataclass, field
from functools import partial

from holdfast.chaos.history import FINAL
from holdfast.chaos.workload.recorded_call import record_call
from holdfast.chaos.world import World

_TIMEOUT_S = 30.0


@dataclass
class Retention:
    """Creates a token for a day, and deletes a secret and a key that are protected for a week."""

    name: str = "retention"
    _accessor: str = field(default="", init=False)

    def prepare(self, world: World) -> None:
        with world.cluster.client(timeout_s=_TIMEOUT_S) as client:
            write = client.logical.write
            write("sys/mounts/retained-secrets", {"type": "kv", "options": {"version": "2"}})
            write("retained-secrets/config", {"recovery_window": "168h", "purge_protection": True})
            write("retained-secrets/data/a", {"data": {"value": "1"}})
            client.logical.delete("retained-secrets/metadata/a")
            write("sys/mounts/retained-keys", {"type": "transit"})
            write("retained-keys/config/recovery", {"days": 7, "purge_protection": True})
            write("retained-keys/versions/a", {"type": "aes256-gcm96"})
            client.logical.delete("retained-keys/versions/a")
            created = write("auth/token/create-orphan", {"policies": ["default"], "ttl": "24h"})
        assert created.auth is not None, "a token was created"
        self._accessor = str(created.auth["accessor"])

    def run(self, world: World, stop: threading.Event) -> None:  # noqa: ARG002
        """Wait: only the leader's background jobs could touch the objects."""
        stop.wait()

    def finish(self, world: World) -> None:
        """Recover the secret and the key, and look up the token."""
        requests = {
            "retained-secrets/recover/a": {},
            "retained-keys/recover/a": {},
            "auth/token/lookup-accessor": {"accessor": self._accessor},
        }
        with world.cluster.client(timeout_s=_TIMEOUT_S) as client:
            for path, data in requests.items():
                invoke = world.history.invoke(f"{FINAL}-{self.name}", "retained", key=path)
                record_call(world.history, invoke, partial(client.logical.write, path, data), writes=True)
