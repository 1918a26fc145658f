"""Utilities that both the client and the node use: codecs, parsers and the clock."""
