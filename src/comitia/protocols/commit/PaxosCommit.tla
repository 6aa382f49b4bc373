----------------------------- MODULE PaxosCommit ---------------------------
(* Jim Gray and Leslie Lamport, "Consensus on Transaction Commit", 2006,    *)
(* section 4.  One instance of Paxos for each resource manager chooses      *)
(* "prepared" or "aborted".  There are no messages here: an acceptor may    *)
(* answer whatever a resource manager or a leader is allowed to ask.        *)
EXTENDS Integers

CONSTANTS
  RM, Acceptor, Leader,
  ReadQuorum,   \* phase 1 asks one of these sets of acceptors,
  WriteQuorum,  \* phase 2 one of these; every two of them have a member in common
  Ballot        \* the leaders' ballots; ballot 0 belongs to the resource manager

VARIABLES
  rmState,      \* "working", "prepared", "committed" or "aborted"
  voted,        \* has each resource manager ever been prepared?
  maxBal,       \* the highest ballot that each acceptor has answered
  votes,        \* every <<instance, ballot, value>> that each acceptor has accepted
  outcome       \* the outcomes that each leader has announced

vars == <<rmState, voted, maxBal, votes, outcome>>

Init ==
  /\ rmState = [r \in RM |-> "working"]
  /\ voted = [r \in RM |-> FALSE]
  /\ maxBal = [a \in Acceptor |-> 0]
  /\ votes = [a \in Acceptor |-> {}]
  /\ outcome = [l \in Leader |-> {}]

\* Section 4.2: a resource manager proposes its own state in ballot 0.
RMVote(r, v) ==
  /\ rmState[r] = "working"
  /\ rmState' = [rmState EXCEPT ![r] = v]
  /\ voted' = [voted EXCEPT ![r] = (v = "prepared")]
  /\ UNCHANGED <<maxBal, votes, outcome>>

\* Phase 1b: one promise covers all instances.
Promise(a, b) ==
  /\ b > maxBal[a]
  /\ maxBal' = [maxBal EXCEPT ![a] = b]
  /\ UNCHANGED <<rmState, voted, votes, outcome>>

\* A leader proposes the value of the highest ballot that a quorum reports, and
\* "aborted" if it is free to choose.
Proposed(r, b, v) ==
  IF b = 0 THEN rmState[r] # "working" /\ voted[r] = (v = "prepared")
  ELSE \E Q \in ReadQuorum :
         /\ \A a \in Q : maxBal[a] >= b
         /\ LET below == UNION {{vote \in votes[a] : vote[1] = r /\ vote[2] < b} : a \in Q}
            IN  IF below = {} THEN v = "aborted"
                ELSE \E vote \in below : vote[3] = v /\ \A other \in below : other[2] <= vote[2]

\* Phase 2b: an acceptor accepts, unless it has promised more.
Accept(a, r, b, v) ==
  /\ b >= maxBal[a]
  /\ \A other \in Acceptor : \A vote \in votes[other] : vote[1] = r /\ vote[2] = b => vote[3] = v
  /\ Proposed(r, b, v)
  /\ maxBal' = [maxBal EXCEPT ![a] = b]
  /\ votes' = [votes EXCEPT ![a] = @ \cup {<<r, b, v>>}]
  /\ UNCHANGED <<rmState, voted, outcome>>

Chosen(r, v) ==
  \E Q \in WriteQuorum : \E vote \in UNION {votes[a] : a \in Q} :
    vote[1] = r /\ vote[3] = v /\ \A a \in Q : vote \in votes[a]

\* The transaction commits if every instance has chosen "prepared".
Decide(l, o) ==
  /\ IF o = "committed" THEN \A r \in RM : Chosen(r, "prepared")
                        ELSE \E r \in RM : Chosen(r, "aborted")
  /\ outcome' = [outcome EXCEPT ![l] = @ \cup {o}]
  /\ UNCHANGED <<rmState, voted, maxBal, votes>>

RMEnd(r, o) ==
  /\ rmState[r] \in {"working", "prepared"}
  /\ \E l \in Leader : o \in outcome[l]
  /\ rmState' = [rmState EXCEPT ![r] = o]
  /\ UNCHANGED <<voted, maxBal, votes, outcome>>

Next ==
  \/ \E r \in RM, v \in {"prepared", "aborted"} : RMVote(r, v)
  \/ \E a \in Acceptor, b \in Ballot : Promise(a, b)
  \/ \E a \in Acceptor, r \in RM, v \in {"prepared", "aborted"} : Accept(a, r, 0, v)
  \/ \E a \in Acceptor, r \in RM, b \in Ballot, v \in {"prepared", "aborted"} : Accept(a, r, b, v)
  \/ \E l \in Leader, o \in {"committed", "aborted"} : Decide(l, o)
  \/ \E r \in RM, o \in {"committed", "aborted"} : RMEnd(r, o)

Spec == Init /\ [][Next]_vars

\* No resource manager and no leader commits while another aborts.
Consistency ==
  ~({"committed", "aborted"} \subseteq
      {rmState[r] : r \in RM} \cup UNION {outcome[l] : l \in Leader})
=============================================================================
