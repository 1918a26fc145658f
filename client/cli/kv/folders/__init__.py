"""The commands for whole KV folders: export, import, and recursive delete, undelete and destroy."""
