"""Lua 5.1 as redis-server 7.0 offers it: scripts that every member runs from the log.

`script_cache.py` keeps the texts, which are part of the state; `engine.py` runs them and lets them
call commands; `conversion.py` converts replies between Redis and Lua.  The environment of scripts
is written in Lua: `sandbox.lua`.
"""
