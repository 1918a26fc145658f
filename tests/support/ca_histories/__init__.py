"""Random histories of a company's CAs, on Holdfast and on Vault."""
