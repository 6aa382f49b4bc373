"""RDB, the format of Redis' saved files and of DUMP and RESTORE."""
