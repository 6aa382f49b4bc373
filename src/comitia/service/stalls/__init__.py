"""A service that cannot apply its commands becomes unavailable alone (ADR 12).

The rule is the same for every state machine of a multiplexer:

1. A machine that fails is *stalled*.  Its clients are dismissed, and a stand-in takes its commands.
2. Its state is then its *backlog*: its part of the last snapshot, and a journal of all its input
   since.  Snapshots contain the backlog, so the member still compacts its log and supplies peers.
3. The member restores that part and replays the journal, again and again, until it succeeds.

| module | purpose |
|---|---|
| `journal` | remembers what was applied since the last snapshot, and extracts one machine's input |
| `backlog` | reads and writes a backlog as a part of a snapshot |
| `stand_in` | takes the place of a stalled machine |
| `replay` | applies a journal, and finds or skips a command that always fails |
| `catch_up` | the attempts of one stalled service |
| `skipping` | lets an operator skip such a command, and tells what that loses |
| `runaway` | interrupts a batch that would exhaust the member's memory or time |
| `crash_record` | keeps a member from dying in the same batch at each start |
| `offline` | loads a backup that has backlogs |
| `supervisor` | stalls and resumes the services of a member |
"""
