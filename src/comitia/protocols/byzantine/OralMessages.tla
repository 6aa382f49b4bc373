---------------------------- MODULE OralMessages ---------------------------
(* Lamport, Shostak and Pease, "The Byzantine Generals Problem", 1982,      *)
(* section 3: OM(m).  Only loyal generals have a state.  A path lists the   *)
(* generals through whom a value came, the commander first.                 *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
  General, Commander, Loyal,
  M,            \* the number of traitors that the algorithm copes with
  Command,      \* the order of a loyal commander
  Punctual      \* assumption A1: do messages of loyal generals arrive within their round?

VARIABLES
  round,        \* the round whose messages each general awaits
  said,         \* every <<path, value>> that each general has received
  order         \* "none", or the order that each general obeys

vars == <<round, said, order>>
Value == {"ATTACK", "RETREAT"}

Init ==
  /\ round = [g \in Loyal |-> 1]
  /\ said = [g \in Loyal |-> {}]
  /\ order = [g \in Loyal |-> "none"]

\* The lieutenants that neither are g nor lie on the path.
Others(g, path) == General \ ({g} \cup {path[k] : k \in DOMAIN path})

\* The paths along which g receives in round r.
RECURSIVE Due(_, _)
Due(g, r) ==
  IF g = Commander THEN {}
  ELSE IF r = 1 THEN {<<Commander>>}
  ELSE UNION {{Append(path, j) : j \in Others(g, path)} : path \in Due(g, r - 1)}

Sender(path) == path[Len(path)]
Heard(g, path) == \E v \in Value : <<path, v>> \in said[g]

\* A lieutenant who receives no value uses RETREAT.
Received(g, path) == IF <<path, "ATTACK">> \in said[g] THEN "ATTACK" ELSE "RETREAT"

\* Step 1: the commander sends his value to every lieutenant.
Give(g) ==
  /\ g = Commander /\ order[g] = "none"
  /\ order' = [order EXCEPT ![g] = Command]
  /\ UNCHANGED <<round, said>>

\* Step 2: a loyal lieutenant passes on what he has received; a traitor says anything.
Sent(path, v) ==
  LET j == Sender(path)
  IN  CASE j \notin Loyal -> TRUE
        [] j = Commander -> v = order[j]
        [] OTHER -> round[j] >= Len(path) /\ v = Received(j, SubSeq(path, 1, Len(path) - 1))

Hear(g, path, v) ==
  /\ order[g] = "none"
  /\ Len(path) >= round[g]
  /\ ~Heard(g, path)
  /\ Sent(path, v)
  /\ said' = [said EXCEPT ![g] = @ \cup {<<path, v>>}]
  /\ UNCHANGED <<round, order>>

MayEnd(g) == Punctual => \A path \in Due(g, round[g]) : Sender(path) \in Loyal => Heard(g, path)

EndRound(g) ==
  /\ g # Commander /\ round[g] <= M
  /\ MayEnd(g)
  /\ round' = [round EXCEPT ![g] = @ + 1]
  /\ UNCHANGED <<said, order>>

\* Step 3: the majority of the value received and of those that OM(m-1) yields.
RECURSIVE Used(_, _)
Used(g, path) ==
  IF Len(path) = M + 1 THEN Received(g, path)
  ELSE LET Of(j) == IF j = g THEN Received(g, path) ELSE Used(g, Append(path, j))
           all == Others(g, path) \cup {g}
       IN  IF 2 * Cardinality({j \in all : Of(j) = "ATTACK"}) > Cardinality(all)
           THEN "ATTACK" ELSE "RETREAT"

Obey(g) ==
  /\ g # Commander /\ order[g] = "none"
  /\ round[g] = M + 1
  /\ MayEnd(g)
  /\ order' = [order EXCEPT ![g] = Used(g, <<Commander>>)]
  /\ UNCHANGED <<round, said>>

Next ==
  \/ \E g \in Loyal : Give(g) \/ EndRound(g) \/ Obey(g)
  \/ \E g \in Loyal, r \in 1..M + 1 : \E path \in Due(g, r), v \in Value : Hear(g, path, v)

Spec == Init /\ [][Next]_vars

\* Section 1: all loyal lieutenants obey the same order, that of a loyal commander.
Obeyed == {order[g] : g \in Loyal \ {Commander}} \ {"none"}
IC1 == Cardinality(Obeyed) <= 1
IC2 == Commander \in Loyal => Obeyed \subseteq {Command}
=============================================================================
