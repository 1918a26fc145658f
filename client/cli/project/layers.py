"""Reads the layers of an environment: all of them, or none."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any

from holdfast.client.calls import kv
from holdfast.client.cli.app import App
from holdfast.client.cli.kv.paths import locate, mount_and_path, require_kv, require_versioning, short_path_hint
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.results import KvSecret
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NamespaceLocked, NotFound, PermissionDenied

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_LOST_LAYER = "layer"
"""The key of an error's details that holds the path of the layer."""


@dataclass(frozen=True)
class Layer:
    """A secret of an environment."""

    location: SecretLocation
    version: int
    """It is 0 in a mount without versions."""
    data: Mapping[str, Any] = field(repr=False)
    created: datetime | None = None
    """When the version was written, which tells it from that of a deleted secret with the same name."""


def read_layers(app: App, client: Client, paths: Sequence[str], *, keys_only: bool = False) -> list[Layer]:
    """Read the layers at `paths`, or raise the error of the first that cannot be read. keys_only: as in `read_secret`.

    In the usual case this is one call, because no mount is looked up unless the first segment turns out not to be it.
    """
    guesses = {path: SecretLocation(*mount_and_path("", path)) for path in paths}
    layers = {} if keys_only else _read_together(client, guesses.values())
    locations = {path: locate(app, client, "", path) for path in guesses if path not in layers}
    corrected = [location for path, location in locations.items() if location.versioned and location != guesses[path]]
    layers |= {} if keys_only else _read_together(client, corrected)
    for path, location in locations.items():
        if path not in layers:
            with naming_layer(location):
                require_kv(client, location)
                layers[path] = read_secret(client, location, keys_only=keys_only)
    return [layers[path] for path in paths]


def merge(layers: Iterable[Layer]) -> dict[str, Any]:
    """Return an environment's keys. The last value of a key replaces the others whole, even if it is an object."""
    return {key: value for layer in layers for key, value in layer.data.items()}


def read_secret(client: Client, location: SecretLocation, version: int = 0, *, keys_only: bool = False) -> Layer:
    """Read a version of a secret, by default the current one. Raises NotFound if it is missing or deleted.

    keys_only: read the keys at every depth, with None for each value. This needs a versioned mount.
    """
    if keys_only:
        require_versioning(location)
    route = "subkeys" if keys_only else "data"
    response = client.logical.read(location.api_path(route), {"version": version} if version else None)
    data = response.data or {}
    if not location.versioned:
        return Layer(location, 0, data)
    if data.get(route) is None:
        raise NotFound("this version is deleted or destroyed. `holdfast kv metadata get` lists the others.")
    metadata = data["metadata"]
    return Layer(location, metadata["version"], data[route], datetime.fromisoformat(metadata["created_time"]))


@contextmanager
def naming_layer(location: SecretLocation) -> Iterator[None]:
    """Add the path to an error which says that a layer is missing, denied or held, and mark it for `is_lost_layer`."""
    try:
        yield
    except (NotFound, PermissionDenied, FailedPrecondition) as error:
        error.message = f"{location.path}: {error.message.removesuffix('.')}. {short_path_hint(location)}".rstrip()
        error.args = (error.message,)
        if not isinstance(error, NamespaceLocked):  # like an outage, it ends, and no restart would succeed until then
            error.details = {**error.details, _LOST_LAYER: location.path}
        raise


def is_lost_layer(error: HoldfastError) -> bool:
    """Return whether an environment has lost a layer. An outage or an expired token is not that."""
    return _LOST_LAYER in error.details


def _read_together(client: Client, locations: Iterable[SecretLocation]) -> dict[str, Layer]:
    """Return the secrets that could be read, by path. The errors of a batch lack details, so they are dropped."""
    wanted = list(locations)
    layers: dict[str, Layer] = {}
    for start in range(0, len(wanted), kv.BATCH_SIZE_MAX):
        batch = wanted[start : start + kv.BATCH_SIZE_MAX]
        call = kv.get_together([kv.get(location.mount, location.name, 0, stale=False) for location in batch])
        results = client._execute(call)  # noqa: SLF001 - `get_many` reads from only one mount
        for location, result in zip(batch, results, strict=True):
            if isinstance(result, KvSecret) and result.data is not None:
                layers[location.path] = Layer(location, result.version, result.data, result.created_time)
    return layers
