"""Reads X.509 that is not strict DER, and keeps its original bytes. It needs `cryptography`."""
