"""Migration from Redis and Valkey, through their RDB files and append-only files."""
