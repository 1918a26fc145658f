"""Imports a Vault snapshot into a throwaway node, and reports how that node differs from Vault. See DESIGN.md."""
