"""The only importer of ldap3, with every name that Holdfast uses. ldap3 is no longer released, and may need replacing.

ldap3 is in the `ldap` extra, so import this module on first use. That raises ImportError if the extra is missing.
"""

from typing import Any

import ldap3
from ldap3 import ANONYMOUS, BASE, MODIFY_REPLACE, NO_ATTRIBUTES, NONE, SIMPLE, SUBTREE, Server, Tls
from ldap3.core.exceptions import (
    LDAPAdminLimitExceededResult,
    LDAPCommunicationError,
    LDAPConstraintViolationResult,
    LDAPException,
    LDAPInappropriateAuthenticationResult,
    LDAPInsufficientAccessRightsResult,
    LDAPInvalidCredentialsResult,
    LDAPInvalidDNSyntaxResult,
    LDAPNoSuchObjectResult,
    LDAPOperationResult,
    LDAPResponseTimeoutError,
    LDAPUnwillingToPerformResult,
)
from ldap3.utils.conv import escape_bytes, escape_filter_chars
from ldap3.utils.dn import escape_rdn

__all__ = [
    "ANONYMOUS",
    "BASE",
    "MODIFY_REPLACE",
    "NONE",
    "NO_ATTRIBUTES",
    "SIMPLE",
    "SUBTREE",
    "Connection",
    "LDAPAdminLimitExceededResult",
    "LDAPCommunicationError",
    "LDAPConstraintViolationResult",
    "LDAPException",
    "LDAPInappropriateAuthenticationResult",
    "LDAPInsufficientAccessRightsResult",
    "LDAPInvalidCredentialsResult",
    "LDAPInvalidDNSyntaxResult",
    "LDAPNoSuchObjectResult",
    "LDAPOperationResult",
    "LDAPResponseTimeoutError",
    "LDAPUnwillingToPerformResult",
    "Server",
    "Tls",
    "escape_bytes",
    "escape_filter_chars",
    "escape_rdn",
]


class Connection(ldap3.Connection):
    """A connection whose binds and changes raise LDAPOperationResult unless they succeed.

    Even with `raise_exceptions`, ldap3 only returns False for some results. Among them are timeLimitExceeded, and the
    referral with which a read-only replica rejects a change.
    """

    def bind(self, *args: Any, **kwargs: Any) -> bool:
        return self._require_success(super().bind(*args, **kwargs))

    def add(self, *args: Any, **kwargs: Any) -> bool:
        return self._require_success(super().add(*args, **kwargs))  # type: ignore[no-untyped-call]

    def delete(self, *args: Any, **kwargs: Any) -> bool:
        return self._require_success(super().delete(*args, **kwargs))  # type: ignore[no-untyped-call]

    def modify(self, *args: Any, **kwargs: Any) -> bool:
        return self._require_success(super().modify(*args, **kwargs))  # type: ignore[no-untyped-call]

    def _require_success(self, succeeded: object) -> bool:
        if not succeeded:
            result: Any = self.result
            raise LDAPOperationResult(result=result["result"], description=result["description"])
        return True
