"""The fast paths for reads, and the caches behind them."""
