"""The LDAP secrets engine: dynamic accounts, service account check-out and static roles with password rotation."""

from holdfast.engines.ldap.engine import LdapEngine

__all__ = ["LdapEngine"]
