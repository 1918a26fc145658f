"""Worker processes, which serve clients while the main process keeps Raft, storage and the seal."""
