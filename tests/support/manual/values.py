"""Values for the reader to type and store, with characters that shells, URLs, JSON and CI runners interpret."""

PASSWORD = """100% "real", it's p%40ss%25 $HOME `id` \\n & #1"""

KEY = (
    "-----BEGIN EXAMPLE KEY-----\n"
    """Comment: "shop's key", 100% %0A%25 $HOME \\n\r\n"""
    "\n"
    "  Zmlyc3QgbGluZQ\n"
    "c2Vjb25kIGxpbmU=\n"
    "-----END EXAMPLE KEY-----\n"
)
"""It ends with a newline, without which OpenSSH rejects a private key."""
