------------------------------- MODULE Consus ------------------------------
(* Robert Escriva and Robbert van Renesse, "Consus: Taming the Paxi", 2016, *)
(* with one instance of Paxos for the vote of each centre.                  *)
(* There are no messages here: a centre may answer whatever another centre  *)
(* is allowed to say.                                                       *)
EXTENDS Naturals, FiniteSets

CONSTANTS
  Centre, Transaction, Key,
  Access,       \* "read" and "write"; a write also reads the version that it replaces
  Ballot        \* the ballots of centres that take over; in ballot 0 each centre votes

VARIABLES
  record,       \* every <<transaction, key, version, access>> that was executed
  version,      \* the <<key, version>> in each centre, for keys that were written
  promised,     \* every <<transaction, ballot>> that each centre has answered
  accepted,     \* every <<transaction, ballot, centre, vote>> that each centre has accepted
  outcome       \* every <<transaction, outcome>> that each centre has learnt

vars == <<record, version, promised, accepted, outcome>>
Votes == {"yes", "no"}
Outcomes == {"committed", "aborted"}
IsMajority(S) == 2 * Cardinality(S) > Cardinality(Centre)

Init ==
  /\ record = {}
  /\ version = [c \in Centre |-> {}]
  /\ promised = [c \in Centre |-> {}]
  /\ accepted = [c \in Centre |-> {}]
  /\ outcome = [c \in Centre |-> {}]

Reads(t) == {access \in record : access[1] = t}
Writes(t) == {access \in Reads(t) : access[4] = "write"}
Voted(c, t) == \E v \in Votes : <<t, 0, c, v>> \in accepted[c]
Knows(c, t) == \E o \in Outcomes : <<t, o>> \in outcome[c]
Ballots(c, t) == {promise[2] : promise \in {each \in promised[c] : each[1] = t}}
Version(c, k) ==
  IF \E pair \in version[c] : pair[1] = k THEN (CHOOSE pair \in version[c] : pair[1] = k)[2] ELSE 0

\* A transaction runs on the data of a centre, before any centre votes.
Execute(c, t, k, access) ==
  /\ \A other \in Centre : ~Voted(other, t)
  /\ \A before \in Reads(t) : before[2] # k
  /\ record' = record \cup {<<t, k, Version(c, k), access>>}
  /\ UNCHANGED <<version, promised, accepted, outcome>>

\* A centre that has voted yes keeps the locks until it knows the outcome.
Locked(c) == {held \in record : <<held[1], 0, c, "yes">> \in accepted[c] /\ ~Knows(c, held[1])}

\* A centre votes once; yes only if it would read the same and can lock the keys.
Vote(c, t, v) ==
  /\ ~Voted(c, t)
  /\ Reads(t) # {}
  /\ v = "yes" => \A access \in Reads(t) : Version(c, access[2]) = access[3]
  /\ v = "yes" => \A access \in Reads(t), held \in Locked(c) :
                    access[2] = held[2] => access[4] = "read" /\ held[4] = "read"
  /\ accepted' = [accepted EXCEPT ![c] = @ \cup {<<t, 0, c, v>>}]
  /\ UNCHANGED <<record, version, promised, outcome>>

Takes(c, t) == Voted(c, t) /\ ~Knows(c, t)

\* A centre accepts the vote of another, unless it has promised a later ballot.
Accept(c, t, voter, v) ==
  /\ <<t, 0, voter, v>> \in accepted[voter]
  /\ Takes(c, t) /\ Ballots(c, t) = {}
  /\ accepted' = [accepted EXCEPT ![c] = @ \cup {<<t, 0, voter, v>>}]
  /\ UNCHANGED <<record, version, promised, outcome>>

Promise(c, t, b) ==
  /\ Takes(c, t)
  /\ b > 0 /\ \A former \in Ballots(c, t) : former < b
  /\ promised' = [promised EXCEPT ![c] = @ \cup {<<t, b>>}]
  /\ UNCHANGED <<record, version, accepted, outcome>>

\* A centre that takes over asks a majority.  For each voter it proposes the vote
\* of the highest ballot that they report, and no if they report none.
Safe(t, b, P) ==
  \E Q \in SUBSET Centre :
    /\ IsMajority(Q)
    /\ \A c \in Q : <<t, b>> \in promised[c]
    /\ \A voter \in Centre :
         LET below == UNION {{a \in accepted[c] : a[1] = t /\ a[2] < b /\ a[3] = voter} : c \in Q}
         IN  IF below = {} THEN P[voter] = "no"
             ELSE \E a \in below : a[4] = P[voter] /\ \A other \in below : other[2] <= a[2]

AcceptProposal(c, t, b) ==
  /\ Takes(c, t)
  /\ b > 0 /\ \A former \in Ballots(c, t) : former <= b
  /\ promised' = [promised EXCEPT ![c] = @ \cup {<<t, b>>}]
  /\ \E P \in [Centre -> Votes] :
       /\ accepted' = [accepted EXCEPT ![c] = @ \cup {<<t, b, j, P[j]>> : j \in Centre}]
       /\ \A other, j \in Centre, v \in Votes : <<t, b, j, v>> \in accepted[other] => P[j] = v
       /\ Safe(t, b, P)
  /\ UNCHANGED <<record, version, outcome>>

\* The centres whose vote v a majority has accepted in one ballot.
Chosen(t, v) ==
  LET ballots == {0} \cup UNION {Ballots(c, t) : c \in Centre}
  IN  {voter \in Centre : \E b \in ballots :
         IsMajority({c \in Centre : <<t, b, voter, v>> \in accepted[c]})}

\* A centre takes the writes of a commit whatever it voted, unless it has later ones.
After(c, t) ==
  LET new == {<<w[2], w[3] + 1>> : w \in {each \in Writes(t) : each[3] >= Version(c, each[2])}}
  IN  new \cup {pair \in version[c] : \A other \in new : other[1] # pair[1]}

\* A transaction commits when a majority can, and aborts when a majority no longer can.
Learn(c, t, o) ==
  /\ ~Knows(c, t)
  /\ IF o = "committed" THEN IsMajority(Chosen(t, "yes"))
                        ELSE ~IsMajority(Centre \ Chosen(t, "no"))
  /\ outcome' = [outcome EXCEPT ![c] = @ \cup {<<t, o>>}]
  /\ version' = IF o = "committed" THEN [version EXCEPT ![c] = After(c, t)] ELSE version
  /\ UNCHANGED <<record, promised, accepted>>

Next ==
  \E c \in Centre, t \in Transaction :
    \/ \E k \in Key, access \in Access : Execute(c, t, k, access)
    \/ \E v \in Votes : Vote(c, t, v)
    \/ \E voter \in Centre, v \in Votes : Accept(c, t, voter, v)
    \/ \E b \in Ballot : Promise(c, t, b) \/ AcceptProposal(c, t, b)
    \/ \E o \in Outcomes : Learn(c, t, o)

Spec == Init /\ [][Next]_vars

Ended(o) == {t \in Transaction : \E c \in Centre : <<t, o>> \in outcome[c]}
OneOutcome == Ended("committed") \cap Ended("aborted") = {}

\* Of two committed transactions, at most one has missed a write of the other.
Missed(s, t) == \E access \in Reads(s), w \in Writes(t) : access[2] = w[2] /\ access[3] <= w[3]
Serializable == \A s, t \in Ended("committed") : Missed(s, t) /\ Missed(t, s) => s = t
=============================================================================
