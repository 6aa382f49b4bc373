"""The blocking client of the SQL service, beneath `comitia.sqlite`, the shell and migrations.

`url.py` parses URLs, `channel.py` is one connection to one member, and `discovery.py` chooses that
member.  `client.py` keeps a stream going across failovers, and decides which requests may be
repeated.
"""
