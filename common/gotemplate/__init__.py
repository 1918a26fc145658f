"""Go's text/template language.

The agent's templates, username templates and LDAP filters all use it. Each adds its own functions and data.
"""
