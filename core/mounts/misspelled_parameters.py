"""Rejects an unknown parameter that resembles a real one, because ignoring it could drop a restriction."""

import itertools
import json
import re
from collections.abc import Mapping
from typing import Any

from holdfast.common.spelling import find_intended
from holdfast.core.mounts.vault_parameters import SENT_BY_CLIENTS, classify, rejected_names
from holdfast.core.plugin.fields import Field, OtherParameters, initial_value
from holdfast.proto.errors import InvalidArgument

_EXAMINED_MAX = 100
"""The number of unknown parameters that are compared. It bounds the work for a caller who is not authorized yet."""

_SHOWN_MAX = 64

_ON_EVERY_PATH = ("help", "list")
"""Vault reads these from the query of any request."""

_EXEMPT = re.compile(
    r"""
    (.*/)?(revoke|renew)(-[a-z-]+)?(/\{.*)?
    | auth/[^/]+/(login(/.*)?|oidc/.*|.*/destroy)
    | sys/(seal|unseal|mfa/validate|person-removal/start)
    | identity/oidc/provider/[^/]+/(authorize|token)
    | ldap/.*/check-in
    """,
    re.VERBOSE,
)
"""The mount types and path patterns of revocations, renewals, logins and seals, which never fail over a spelling."""


def check_names(
    data: Mapping[Any, Any], declared: Mapping[str, Field], mount: str, pattern: str, *, within: str = ""
) -> None:
    """Raise InvalidArgument for an undeclared parameter that has a value and is a misspelling of a real one.

    mount, pattern: the route, as `vault_parameters.classify` identifies it. within: the prefix of nested names.
    """
    if _EXEMPT.fullmatch(f"{mount}/{pattern}"):
        return
    if any(isinstance(field, OtherParameters) for field in declared.values()):
        return  # they may be a binary plugin's parameters, which only the handler knows
    accepted = (*_ON_EVERY_PATH, *SENT_BY_CLIENTS.get(mount, ()))
    unknown = {
        name: data[name]
        for name in itertools.islice((name for name in data if name not in declared), _EXAMINED_MAX)
        if isinstance(name, str) and name not in accepted and classify(mount, pattern, name) is None
    }
    check_unknown(unknown, declared, also=rejected_names(mount, pattern), within=within)


def check_unknown(
    unknown: Mapping[str, Any], declared: Mapping[str, Field], *, also: tuple[str, ...] = (), within: str = ""
) -> None:
    """Raise InvalidArgument if one of these parameters is misspelled. also: real names that are not declared."""
    for name, value in itertools.islice(unknown.items(), _EXAMINED_MAX):
        if not (value or value is False) or (intended := find_intended(name, (*declared, *also))) is None:
            continue
        # Clients send false for what they do not use. It restricts only where the default is true.
        if value or (intended in declared and initial_value(declared[intended]) is True):
            raise InvalidArgument(
                f"there is no parameter {json.dumps(within + name[:_SHOWN_MAX])}, so its value would have no effect:"
                f" did you mean {within}{intended}?",
                field=within + intended,
            )
