"""Revoking certificates, and publishing that through CRLs and OCSP."""
