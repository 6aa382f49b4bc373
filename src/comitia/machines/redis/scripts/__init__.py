"""Lua 5.1 scripting as in redis-server 7.0; every member runs the scripts from the log.

`script_cache.py` keeps the source code, which is replicated; `engine.py` runs it and lets it call
commands; `conversion.py` converts replies between Redis and Lua.  The environment of scripts is
written in Lua: `sandbox.lua`.
"""
