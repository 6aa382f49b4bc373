----------------------------- MODULE ThreePhase ----------------------------
(* Dale Skeen, "Nonblocking Commit Protocols", 1981: three-phase commit in  *)
(* which timeouts alone decide, with the names of TwoPhase.tla.             *)

CONSTANTS
  RM,           \* the resource managers
  Punctual      \* is only a dead transaction manager silent, and no message late?

VARIABLES
  rmState,      \* "working", "prepared", "precommitted", "committed" or "aborted"
  voted,        \* has each resource manager ever been prepared?
  tmState,      \* as rmState, for the transaction manager; "prepared": it has asked
  tmAlive

vars == <<rmState, voted, tmState, tmAlive>>

Init ==
  /\ rmState = [r \in RM |-> "working"]
  /\ voted = [r \in RM |-> FALSE]
  /\ tmState = "working"
  /\ tmAlive = TRUE

TM(from, to) ==
  /\ tmAlive /\ tmState = from
  /\ tmState' = to
  /\ UNCHANGED <<rmState, voted, tmAlive>>

Become(r, state) ==
  /\ rmState' = [rmState EXCEPT ![r] = state]
  /\ voted' = [voted EXCEPT ![r] = @ \/ state = "prepared"]
  /\ UNCHANGED <<tmState, tmAlive>>

TMAsk == TM("working", "prepared")
TMAbort == TM("prepared", "aborted")
TMDie == tmAlive' = FALSE /\ UNCHANGED <<rmState, voted, tmState>>

\* The additional phase: all learn that all are prepared before anybody commits.
TMPreCommit ==
  /\ \A r \in RM : voted[r]
  /\ TM("prepared", "precommitted")

TMCommit ==
  /\ \A r \in RM : rmState[r] \in {"precommitted", "committed"}
  /\ TM("precommitted", "committed")

RMVote(r) ==
  /\ rmState[r] = "working" /\ tmState # "working"
  /\ Become(r, "prepared") \/ Become(r, "aborted")

RMObey(r) ==
  \/ /\ rmState[r] = "prepared" /\ tmState \in {"precommitted", "aborted"}
     /\ Become(r, tmState)
  \/ /\ rmState[r] = "precommitted" /\ tmState = "committed"
     /\ Become(r, tmState)

\* After silence a resource manager decides alone.  That is safe only if the
\* transaction manager is dead and no PreCommit is still on its way.
RMTimeout(r) ==
  /\ Punctual => ~tmAlive /\ ~(rmState[r] = "prepared" /\ tmState = "precommitted")
  /\ rmState[r] \in {"prepared", "precommitted"}
  /\ Become(r, IF rmState[r] = "precommitted" THEN "committed" ELSE "aborted")

Next ==
  \/ TMAsk \/ TMAbort \/ TMPreCommit \/ TMCommit \/ TMDie
  \/ \E r \in RM : RMVote(r) \/ RMObey(r) \/ RMTimeout(r)

Spec == Init /\ [][Next]_vars

\* No resource manager commits while another aborts.
Consistency ==
  \A r, s \in RM : ~(rmState[r] = "committed" /\ rmState[s] = "aborted")
=============================================================================
