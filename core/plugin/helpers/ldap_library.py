"""The only importer of ldap3, with every name that Holdfast uses. ldap3 is no longer released, and may need replacing.

ldap3 is in the `ldap` extra, so import this module on first use. That raises ImportError if the extra is missing.
"""

from ldap3 import ANONYMOUS, BASE, MODIFY_REPLACE, NO_ATTRIBUTES, NONE, SIMPLE, SUBTREE, Connection, Server, Tls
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
