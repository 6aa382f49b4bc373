----------------------------- MODULE FastPaxos -----------------------------
(* Leslie Lamport, "Fast Paxos", 2006.  Even rounds are fast: acceptors may *)
(* vote for different values in them.  There are no messages here: an       *)
(* acceptor may answer whatever some coordinator is allowed to ask.         *)
EXTENDS Integers

CONSTANTS
  Acceptor,       \* each is a learner too
  ReadQuorum,     \* phase 1 asks one of these sets of acceptors
  ClassicQuorum,  \* one of these chooses in a classic round,
  FastQuorum,     \* and one of these in a fast round
  Round,
  Value

VARIABLES
  rnd,            \* the highest round in which each acceptor has taken part
  votes,          \* every <<round, value>> for which each acceptor has voted
  learnt          \* the values that each learner has learnt

vars == <<rnd, votes, learnt>>
Fast(i) == i % 2 = 0

Init ==
  /\ rnd = [a \in Acceptor |-> 0]
  /\ votes = [a \in Acceptor |-> {}]
  /\ learnt = [a \in Acceptor |-> {}]

Voted(a, i) == \E vote \in votes[a] : vote[1] = i

\* Section 2.2, phase 1b: an acceptor promises to vote in no round below i.
Promise(a, i) ==
  /\ i > rnd[a]
  /\ rnd' = [rnd EXCEPT ![a] = i]
  /\ UNCHANGED <<votes, learnt>>

\* Section 3.2, coordinated recovery: a vote in round i - 1 is as good as a promise.
Reports(a, i) == rnd[a] >= i \/ Voted(a, i - 1)

\* Section 3.1, O4(v): by the reports of Q, fast round k may have chosen v.
O4(Q, k, v) == \E R \in FastQuorum : \A a \in R \cap Q : <<k, v>> \in votes[a]

\* Figure 2, the coordinator's rule: v is a value of the highest round that Q reports,
\* and no other value may have been chosen there.
Safe(i, v) ==
  \E Q \in ReadQuorum :
    /\ \A a \in Q : Reports(a, i)
    /\ LET below == UNION {{vote \in votes[a] : vote[1] < i} : a \in Q}
           last == {vote \in below : \A other \in below : other[1] <= vote[1]}
       IN  \/ below = {}
           \/ /\ \E vote \in last : vote[2] = v
              /\ \A vote \in last : O4(Q, vote[1], vote[2]) => vote[2] = v

\* Phase 2b: one vote in each round; in a classic round all vote for the same value.
Vote(a, i, v) ==
  /\ i >= rnd[a] /\ ~Voted(a, i)
  /\ Fast(i) \/ \A other \in Acceptor : \A vote \in votes[other] : vote[1] = i => vote[2] = v
  /\ Safe(i, v)
  /\ rnd' = [rnd EXCEPT ![a] = i]
  /\ votes' = [votes EXCEPT ![a] = @ \cup {<<i, v>>}]
  /\ UNCHANGED learnt

Chosen(v) ==
  \E vote \in UNION {votes[a] : a \in Acceptor} :
    /\ vote[2] = v
    /\ \E Q \in (IF Fast(vote[1]) THEN FastQuorum ELSE ClassicQuorum) :
         \A a \in Q : vote \in votes[a]

Learn(a, v) ==
  /\ Chosen(v)
  /\ learnt' = [learnt EXCEPT ![a] = @ \cup {v}]
  /\ UNCHANGED <<rnd, votes>>

Next ==
  \/ \E a \in Acceptor, i \in Round : Promise(a, i)
  \/ \E a \in Acceptor, i \in Round, v \in Value : Vote(a, i, v)
  \/ \E a \in Acceptor, v \in Value : Learn(a, v)

Spec == Init /\ [][Next]_vars

\* Section 2.1: at most one value can be learnt.
Consistency == \A v, w \in UNION {learnt[a] : a \in Acceptor} : v = w
=============================================================================
