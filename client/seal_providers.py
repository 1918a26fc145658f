"""`client.seal_providers`: the auto-unseal provider API of both clients.

Every call needs a token with `sudo`. `api.py` lists the errors that any call can raise.
"""

from collections.abc import Mapping

from holdfast.client.api import Run
from holdfast.client.api_aio import RunAsync, awaited
from holdfast.client.calls import seal_provider
from holdfast.client.seal_provider_results import SealProvider, SealProviderList, SealProviderTest


class SealProviders:
    """Auto-unseal providers. Each wraps an additional copy of the root key under a key held outside the cluster."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def add(self, name: str, *, type: str, priority: int, parameters: Mapping[str, str]) -> SealProvider:  # noqa: A002
        """Add a provider after checking that it can wrap and unwrap the root key.

        priority: from 1 to 1000; lower values are tried first.
        parameters: the provider's location and key name, but no credentials.

        Raises AlreadyExists, or FailedPrecondition if the check fails; nothing is changed then.

            client.seal_providers.add("kms", type="awskms", priority=1, parameters={"key_id": "alias/holdfast"})
        """
        return self._run(seal_provider.add(name, type, priority, parameters))

    def remove(self, name: str) -> None:
        """Remove a provider and its wrapped copy of the root key. Raises NotFound.

        client.seal_providers.remove("kms")
        """
        self._run(seal_provider.remove(name))

    def list(self) -> SealProviderList:
        """Return all providers and the result of each member's last health check.

        names = [provider.name for provider in client.seal_providers.list().providers]
        """
        return self._run(seal_provider.list_())

    def test(self, name: str) -> SealProviderTest:
        """Check a provider's health from the node at the first address. Raises NotFound.

        assert client.seal_providers.test("kms").provider.health == "healthy"
        """
        return self._run(seal_provider.test(name))


class AsyncSealProviders:
    """The asyncio version of `SealProviders`."""

    def __init__(self, run: RunAsync) -> None:
        self._run = run

    add = awaited(SealProviders.add)
    remove = awaited(SealProviders.remove)
    list = awaited(SealProviders.list)
    test = awaited(SealProviders.test)
