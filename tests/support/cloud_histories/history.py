"""The steps that all histories share.

A history's choices depend only on its seed and on earlier verdicts, so both products get the same steps until their
verdicts differ. An impaired history runs only on Holdfast: it adds the failures and delays after which Vault leaves
objects behind, or for which it would need real minutes.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, ClassVar

from support.cloud_histories.product import Product, Reply

Steps = Mapping[Callable[[], Awaitable[object]], int]
"""Each step with its weight."""

_STEPS = 14


def check_root_keys(keys: Collection[str], reports: str) -> None:
    """If the response with a new key was lost, its ID is unknown, and the obligations list the rotation instead."""
    assert keys, "the mount's own key was deleted"
    lost = reports.count("'object': 'the key that an unfinished rotate-root")
    assert len(keys) == 1 or sum(key not in reports for key in keys) <= lost, "a root key was left without a report"


class History(ABC):
    """The life of one mount on one product, which has a cloud to itself."""

    type: ClassVar[str]
    is_auth: ClassVar[bool] = False

    def __init__(self, seed: int, product: Product, cloud: Any, *, is_impaired: bool) -> None:
        self.random = random.Random(f"{type(self).__name__} {seed} {is_impaired}")
        self.product = product
        self.cloud = cloud
        self.is_impaired = is_impaired
        self.verdicts: list[tuple[str, object]] = []
        self.leases: list[str] = []
        self.tokens: list[str] = []
        self.mount = f"auth/{self.type}-{seed}" if self.is_auth else f"{self.type}-{seed}"
        self._table_path = f"sys/{self.mount}" if self.is_auth else f"sys/mounts/{self.mount}"
        self._removal_path = self._table_path
        self._namespace = "team/" if is_impaired and self.chance(0.3) else ""
        self._has_rotated_root = False
        cloud.clock = product.now

    @abstractmethod
    async def configure(self) -> None:
        """Prepare the cloud and the new mount."""

    @abstractmethod
    def steps(self) -> Steps:
        """Return the steps that are specific to the plugin."""

    @abstractmethod
    def impair(self) -> str:
        """Add a random impairment to the cloud, and describe it."""

    @abstractmethod
    def repair(self) -> None:
        """End all impairments."""

    @abstractmethod
    def describe_cloud(self) -> object:
        """Return the cloud's state, without random names."""

    @abstractmethod
    def check_cloud(self, reports: str) -> None:
        """Fail if something was left that should be gone or that the reports do not name, or was wrongly removed."""

    async def delete_objects(self) -> None:  # noqa: B027
        """Delete what an operator deletes before disabling the mount."""

    async def run(self) -> None:
        """Enable the mount, take random steps, and disable it."""
        if self._namespace:
            self._removal_path = "sys/namespaces/team"
            assert await self.product.send("update", self._removal_path, {})
        assert await self.send("update", self._table_path, {"type": self.type})
        await self.configure()
        steps = {**self.steps(), self.restart: 1, self.wait: 2}
        if self.is_impaired:
            steps |= {self._impair: 6, self._repair: 3}
        for step in self.random.choices(list(steps), list(steps.values()), k=_STEPS):
            await step()
        await self.delete_objects()
        await self._disable()
        self.record("the cloud's final state", self.describe_cloud())

    async def _disable(self) -> None:
        """A refusal is allowed while deletions are unfinished, but must end once the cloud works."""
        for _ in range(4):
            reply = await self.product.send("delete", self._removal_path, {})
            self.log(f"delete {self._removal_path}: {reply.error or reply.warnings}")
            self.repair()
            await self.product.wait(1800)
            if reply:
                return
        raise AssertionError("the mount cannot be removed")

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def log(self, text: str) -> None:
        print(f"{self.product.name} {len(self.verdicts)}: {text}")

    def record(self, subject: str, verdict: object) -> None:
        """Record what must be the same on both products."""
        self.verdicts.append((subject, verdict))
        self.log(f"{subject}: {verdict}")

    async def send(self, operation: str, path: str, data: dict[str, Any], token: str | None = None) -> Reply:
        """Send a request in the history's namespace, and record its verdict."""
        reply = await self.product.send(operation, self._namespace + path, data, token)
        self.verdicts.append((f"{operation} {path}", bool(reply)))
        shown = {name: value for name, value in data.items() if len(str(value)) < 300}
        self.log(f"{operation} {path} {shown}: {reply.error or 'succeeded'} {' '.join(reply.warnings)}")
        if reply.lease_id and reply.lease_id not in self.leases:
            self.leases.append(reply.lease_id)
        return reply

    async def read(self, path: str) -> Reply:
        return await self.send("read", f"{self.mount}/{path}", {})

    async def write(self, path: str, **data: Any) -> Reply:
        return await self.send("update", f"{self.mount}/{path}", data)

    async def delete(self, path: str) -> Reply:
        return await self.send("delete", f"{self.mount}/{path}", {})

    async def log_in_with(self, fields: tuple[str, ...], **data: Any) -> None:
        """fields: those of the metadata that are compared."""
        if reply := await self.send("update", f"{self.mount}/login", data, token=""):
            self.tokens.append(reply.auth["client_token"])
            self.record("metadata", {name: reply.auth["metadata"].get(name) for name in fields})

    async def renew_tokens(self) -> None:
        for token in self.tokens[-3:]:
            await self.send("update", "auth/token/renew-self", {}, token)

    async def renew_lease(self) -> None:
        if self.leases:
            await self.send("update", "sys/leases/renew", {"lease_id": self.random.choice(self.leases)})

    async def revoke_lease(self) -> None:
        if self.leases:
            lease_id = self.leases.pop(self.random.randrange(len(self.leases)))
            await self.send("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})

    async def rotate_root(self) -> None:
        if self._has_rotated_root and not self.is_impaired:
            await self.product.wait(150)  # Holdfast first deletes the previous key, once its successor has propagated
        self._has_rotated_root = True
        await self.write("config/rotate-root")

    async def restart(self) -> None:
        self.log("restart")
        await self.product.restart()

    async def wait(self) -> None:
        """Nothing expires in a compared history, because Vault's clock is real."""
        seconds = self.random.choice((6, 60, 900, 7500)) if self.is_impaired else 45
        self.log(f"wait {seconds} s")
        await self.product.wait(seconds)

    async def _impair(self) -> None:
        self.log(f"cloud: {self.impair()}")

    async def _repair(self) -> None:
        self.log("cloud: repaired")
        self.repair()
