"""What a KV read tells the core about the secret's other versions, which Vault Proxy also serves."""

OTHER_VERSIONS = "other versions"
"""A key of `Response.derived`, with a tuple of version numbers. A caller who may read these may read all the others."""

OTHER_VERSIONS_MAX = 32
"""The number of versions that are checked. A longer tuple is incomplete."""
