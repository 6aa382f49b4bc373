---------------------------- MODULE Viewstamped ----------------------------
(* Barbara Liskov, James Cowling, "Viewstamped Replication Revisited",      *)
(* 2012: normal operation, view changes and state transfer in a fixed       *)
(* group.  The variables of a replica hold what is on its disk.             *)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
  Replica,
  Quorum,       \* f + 1 of 2f + 1 replicas
  View,
  Op

VARIABLES
  view,         \* the view that each replica has entered or is changing to
  lastNormal,   \* the last view in which it was normal
  log,
  commitNumber,
  left,         \* DOVIEWCHANGE: <<view, replica, its last normal view, its log>>
  started,      \* STARTVIEW: <<view, the log with which it starts>>
  prepared,     \* the ops of each view: <<view, op-number, op>>
  committed     \* the longest log that any replica knows to be committed

vars == <<view, lastNormal, log, commitNumber, left, started, prepared, committed>>

Init ==
  /\ view = [r \in Replica |-> 0]
  /\ lastNormal = [r \in Replica |-> 0]
  /\ log = [r \in Replica |-> <<>>]
  /\ commitNumber = [r \in Replica |-> 0]
  /\ left = {}
  /\ started = {<<0, <<>>>>}
  /\ prepared = {}
  /\ committed = <<>>

\* Section 4.2, step 1: a replica leaves its view.
EnterView(r, v) ==
  /\ view' = [view EXCEPT ![r] = v]
  /\ v > view[r]
  /\ UNCHANGED <<lastNormal, log, commitNumber, left, started, prepared, committed>>

\* Step 2: it tells the new primary its log.
DoViewChange(r) ==
  /\ view[r] > lastNormal[r]
  /\ left' = left \cup {<<view[r], r, lastNormal[r], log[r]>>}
  /\ UNCHANGED <<view, lastNormal, log, commitNumber, started, prepared, committed>>

\* m has a log of a later view than n, or a log as long of the same view.
AtLeast(m, n) ==
  m[3] > n[3] \/ (m[3] = n[3] /\ Len(m[4]) >= Len(n[4]))

\* Step 3: the primary takes the log of the latest normal view, the longest if
\* there are several, from a quorum.
StartView(r) ==
  /\ \A s \in started : s[1] # view[r]
  /\ \E m \in left :
       /\ m[1] = view[r]
       /\ \E Q \in Quorum : \A q \in Q :
            \E n \in left : n[1] = view[r] /\ n[2] = q /\ AtLeast(m, n)
       /\ log' = [log EXCEPT ![r] = m[4]]
       /\ started' = started \cup {<<view[r], m[4]>>}
  /\ lastNormal' = [lastNormal EXCEPT ![r] = view[r]]
  /\ UNCHANGED <<view, commitNumber, left, prepared, committed>>

\* Step 5: another replica follows.  It keeps what it knows to be committed.
Follow(r) ==
  /\ view[r] > lastNormal[r]
  /\ \E s \in started :
       /\ s[1] = view[r]
       /\ log' = [log EXCEPT ![r] =
                   IF Len(s[2]) >= commitNumber[r] THEN s[2] ELSE SubSeq(@, 1, commitNumber[r])]
  /\ lastNormal' = [lastNormal EXCEPT ![r] = view[r]]
  /\ UNCHANGED <<view, commitNumber, left, started, prepared, committed>>

PreparedIn(v) == {p \in prepared : p[1] = v}

\* Section 4.1, step 3: the primary gives the next op-number to a request.  Its
\* PREPARE may overtake its disk, so a backup can be the first to have the op.
Prepare(v, op) ==
  /\ \E s \in started :
       /\ s[1] = v
       /\ prepared' = prepared \cup {<<v, Len(s[2]) + Cardinality(PreparedIn(v)) + 1, op>>}
  /\ UNCHANGED <<view, lastNormal, log, commitNumber, left, started, committed>>

\* Step 4: a replica takes the ops of its view in order.
TakeOp(r, op) ==
  /\ log' = [log EXCEPT ![r] = Append(@, op)]
  /\ view[r] = lastNormal[r]
  /\ <<view[r], Len(log[r]) + 1, op>> \in prepared
  /\ UNCHANGED <<view, lastNormal, commitNumber, left, started, prepared, committed>>

\* Section 5.2: committed ops are the same in all views, so a replica may fetch
\* them at any time.  It drops nothing that follows them.
Fetch(r, n) ==
  /\ n <= Len(committed)
  /\ log' = [log EXCEPT ![r] = SubSeq(committed, 1, n) \o SubSeq(@, n + 1, Len(@))]
  /\ UNCHANGED <<view, lastNormal, commitNumber, left, started, prepared, committed>>

Begins(l, ops) == IF Len(ops) <= Len(l) THEN SubSeq(l, 1, Len(ops)) = ops ELSE FALSE

\* Replica q has the ops in view v or a later one.  It does not count if it has
\* told a later primary of a log without them.
Holds(q, v, ops) ==
  /\ lastNormal[q] >= v /\ Begins(log[q], ops)
  /\ \A m \in left : m[2] = q /\ m[1] > v => m[3] >= v /\ Begins(m[4], ops)

\* Section 4.1, step 5: f + 1 replicas have the log of r up to n.
Commit(r, n) ==
  /\ commitNumber' = [commitNumber EXCEPT ![r] = n]
  /\ n > commitNumber[r] /\ n <= Len(log[r])
  /\ IF n <= Len(committed)
       THEN committed[n] = log[r][n] /\ UNCHANGED committed
       ELSE /\ \E Q \in Quorum : \A q \in Q : Holds(q, lastNormal[r], SubSeq(log[r], 1, n))
            /\ committed' = SubSeq(log[r], 1, n)
  /\ UNCHANGED <<view, lastNormal, log, left, started, prepared>>

Next ==
  \/ \E r \in Replica :
       \/ \E op \in Op : TakeOp(r, op)
       \/ \E n \in 1..Len(log[r]) : Commit(r, n)
       \/ \E v \in View : EnterView(r, v)
       \/ DoViewChange(r) \/ StartView(r) \/ Follow(r)
       \/ \E n \in 1..Len(committed) : Fetch(r, n)
  \/ \E v \in View, op \in Op : Prepare(v, op)

Spec == Init /\ [][Next]_vars

\* Section 8.1: what was committed is in the log of every later view.
CommittedSurvive ==
  \A r \in Replica :
    /\ commitNumber[r] <= Len(committed)
    /\ SubSeq(log[r], 1, commitNumber[r]) = SubSeq(committed, 1, commitNumber[r])

\* For a small world.
Small == Cardinality(prepared) <= 1
=============================================================================
