"""Databases whose log carries statements, which every member executes, as up to feature level 3.

Logs and backups of that time need this package, and so does a cluster in which members of that time
remain.  It must keep doing what they do.  Once all members support level 4, each such database is
converted (`comitia.frontends.sql.conversion`), and nothing imports this package any more.
"""
