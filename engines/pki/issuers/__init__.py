"""A mount's CAs: their certificates, keys and chains."""
