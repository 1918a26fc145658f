"""Layer 4: secrets engines, one package each, built on the plugin API in `holdfast.core.plugin`."""
