"""Runs Terraform with HashiCorp's provider against Vault and against Holdfast, and compares the outcomes.

The resources are generated from the provider's schema (cases.py), with the overrides in
tests/clients/terraform/resources.yaml. To compare some resource types, or all:

    PYTHONPATH=tests .venv/bin/python -m support.terraform ['pki_*' ...] [--batch all] [--keep FOLDER]
"""
