---------------------------- MODULE TwoGenerals ----------------------------
(* Jim Gray, "Notes on Data Base Operating Systems", 1978.                   *)
(* Two generals exchange messengers until dawn.  A messenger who is caught  *)
(* is a Receive that never happens.                                         *)
EXTENDS Naturals

CONSTANTS
  First, Second,  \* the generals; the first one sends the first messenger
  Messengers,     \* the length of the handshake
  FirstAttacks,   \* the numbers of received messengers after which each attacks
  SecondAttacks

VARIABLES
  received,       \* the number of messengers that came in time
  decision        \* "none", "attack" or "retreat"

vars == <<received, decision>>
General == {First, Second}

Init ==
  /\ received = [g \in General |-> 0]
  /\ decision = [g \in General |-> "none"]

\* Each messenger answers the one before; those of the first general are odd.
Receive(g) ==
  /\ decision[g] = "none"
  /\ received[First] + received[Second] < Messengers
  /\ received[Second] = received[First] + (IF g = First THEN 1 ELSE 0)
  /\ received' = [received EXCEPT ![g] = @ + 1]
  /\ UNCHANGED decision

\* At dawn a general knows nothing but the number of messengers that came.
Attacks(g) == received[g] \in IF g = First THEN FirstAttacks ELSE SecondAttacks

Dawn(g) ==
  /\ decision[g] = "none"
  /\ decision' = [decision EXCEPT ![g] = IF Attacks(g) THEN "attack" ELSE "retreat"]
  /\ UNCHANGED received

Next == \E g \in General : Receive(g) \/ Dawn(g)

Spec == Init /\ [][Next]_vars

NoAttackUnasked == decision[Second] = "attack" => received[Second] > 0

\* The theorem: generals who can win and never attack unasked break this.
AttackTogether == {decision[g] : g \in General} # {"attack", "retreat"}
=============================================================================
