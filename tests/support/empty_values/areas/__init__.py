"""The scenarios. A function returns those of one area, after starting the servers that they need."""

from collections.abc import Callable, Mapping

from support.empty_values.areas import (
    certificates,
    cloud_logins,
    directory_logins,
    external_engines,
    identity,
    jwt_logins,
    local_engines,
    local_logins,
    read_back,
    system,
    tokens,
)
from support.empty_values.areas.common import Surroundings
from support.empty_values.scenarios import Area

_MODULES = (
    local_logins,
    directory_logins,
    jwt_logins,
    cloud_logins,
    tokens,
    identity,
    certificates,
    local_engines,
    external_engines,
    system,
)

AREAS: Mapping[str, Callable[[Surroundings], Area]] = {
    **{build.__name__.replace("_", "-"): build for module in _MODULES for build in module.AREAS},
    **read_back.AREAS,
}
