"""Layer 4: secrets engines, one package each. They import only `holdfast.core.plugin` and the error classes."""
