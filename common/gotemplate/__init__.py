"""Go's text/template language.

The agent's templates, username templates, LDAP filters and list filters use it, each with its own functions and data.
"""
