--------------------------- MODULE SignedMessages --------------------------
(* Lamport, Shostak and Pease, "The Byzantine Generals Problem", 1982,      *)
(* section 4: SM(m).  Only loyal generals have a state.  A chain lists the  *)
(* signatures under a value, that of the commander first.                   *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
  General, Commander, Loyal,
  M,            \* the number of traitors that the algorithm copes with
  Command,      \* the order of a loyal commander
  Punctual      \* assumption A1: do messages of loyal generals arrive within their round?

VARIABLES
  round,        \* the round whose messages each general awaits
  V,            \* the properly signed orders that each general has received
  signed,       \* every <<value, chain>> that each general has signed and passes on
  order         \* "none", or the order that each general obeys

vars == <<round, V, signed, order>>
Value == {"ATTACK", "RETREAT"}

Init ==
  /\ round = [g \in Loyal |-> 1]
  /\ V = [g \in Loyal |-> {}]
  /\ signed = [g \in Loyal |-> {}]
  /\ order = [g \in Loyal |-> "none"]

Signers(chain) == {chain[k] : k \in DOMAIN chain}

\* The chains of n different signatures.
RECURSIVE Chains(_)
Chains(n) ==
  IF n = 1 THEN {<<Commander>>}
  ELSE UNION {{Append(chain, j) : j \in General \ Signers(chain)} : chain \in Chains(n - 1)}
Chain == UNION {Chains(n) : n \in 1..Cardinality(General)}

\* Step 1: the commander signs his value and sends it to every lieutenant.
Give(g) ==
  /\ g = Commander /\ order[g] = "none"
  /\ order' = [order EXCEPT ![g] = Command]
  /\ signed' = [signed EXCEPT ![g] = {<<Command, <<g>>>>}]
  /\ UNCHANGED <<round, V>>

\* Assumption A4: nobody can forge the signature of a loyal general.
Genuine(v, chain) ==
  \A k \in DOMAIN chain : chain[k] \in Loyal => <<v, SubSeq(chain, 1, k)>> \in signed[chain[k]]

\* Step 2: a lieutenant adds a new order to V, and signs it unless m lieutenants have.
Hear(g, v, chain) ==
  /\ order[g] = "none" /\ v \notin V[g]
  /\ g \notin Signers(chain)
  /\ Len(chain) >= round[g]
  /\ Genuine(v, chain)
  /\ V' = [V EXCEPT ![g] = @ \cup {v}]
  /\ signed' = IF Len(chain) > M THEN signed
               ELSE [signed EXCEPT ![g] = @ \cup {<<v, Append(chain, g)>>}]
  /\ UNCHANGED <<round, order>>

\* Every loyal general has sent his messages of this round, and g knows their orders.
MayEnd(g) ==
  Punctual =>
    \A j \in Loyal :
      /\ IF j = Commander THEN order[j] # "none" ELSE round[j] >= round[g]
      /\ \A message \in signed[j] : Len(message[2]) = round[g] => message[1] \in V[g]

EndRound(g) ==
  /\ g # Commander /\ round[g] <= M
  /\ MayEnd(g)
  /\ round' = [round EXCEPT ![g] = @ + 1]
  /\ UNCHANGED <<V, signed, order>>

\* Step 3: a lieutenant obeys choice(V), which is RETREAT unless V has one element.
Obey(g) ==
  /\ g # Commander /\ order[g] = "none"
  /\ round[g] = M + 1
  /\ MayEnd(g)
  /\ order' = [order EXCEPT ![g] = IF V[g] = {"ATTACK"} THEN "ATTACK" ELSE "RETREAT"]
  /\ UNCHANGED <<round, V, signed>>

Next ==
  \/ \E g \in Loyal : Give(g) \/ EndRound(g) \/ Obey(g)
  \/ \E g \in Loyal, v \in Value, chain \in Chain : Hear(g, v, chain)

Spec == Init /\ [][Next]_vars

\* Section 1: all loyal lieutenants obey the same order, that of a loyal commander.
Obeyed == {order[g] : g \in Loyal \ {Commander}} \ {"none"}
IC1 == Cardinality(Obeyed) <= 1
IC2 == Commander \in Loyal => Obeyed \subseteq {Command}
=============================================================================
