"""The TLS certificates of a node and its cluster. The PKI secrets engine is in `engines/pki`."""
