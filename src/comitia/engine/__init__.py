"""Runs the SQLite databases of a state machine in a child process, the *engine*.

A slow statement must not delay the other services of a member, nor its heartbeats.  So the state
machine in the member's event loop only numbers the commands and passes them on (`machine`,
`client`, `link`).  The engine executes them (`child`, `worker`, `database`); a service's `Executor`
says what they mean.

The files are the state.  Each transaction also stores the number of its last command, so after a
restart the engine skips the commands of the log that a file already has.
"""
