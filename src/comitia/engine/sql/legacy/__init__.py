"""Databases whose log carries statements, which every member executes, as up to feature level 3.

Logs and backups of that time need this package, and so does a cluster in which members of that time
remain.  It must keep doing what they do.  Once all members support level 4, each such database is
converted (`comitia.frontends.sql.legacy.conversion`).

Of today's SQL, only `comitia.engine.sql.machine` knows this package.  It passes the commands that
it does not know to `log_commands`, and runs `executor` in the engine.  That one adds the old format
to today's classes, through the subclasses in `convertible` and `session`.
"""
