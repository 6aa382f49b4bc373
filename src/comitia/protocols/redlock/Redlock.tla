------------------------------ MODULE Redlock ------------------------------
(* Salvatore Sanfilippo, "Distributed Locks with Redis", 2014, with the     *)
(* tokens that Martin Kleppmann asks for.  No clock is trusted: a master    *)
(* may free the lock at any moment, so two clients may hold it at once.     *)
EXTENDS Naturals, FiniteSets

CONSTANTS
  Master,
  Client,
  Resource,     \* what the lock guards
  Attempt,      \* the numbers of a client's attempts
  Token

VARIABLES
  attempt,      \* the present attempt of each client
  holder,       \* the <<client, attempt>> that has the lock on each master
  counted,      \* every <<client, attempt, token>> that each master has stored
  count,        \* the highest of these tokens
  held,         \* every <<attempt, token>> with which each client has held the lock
  written       \* the token of the last write that each resource has accepted

vars == <<attempt, holder, counted, count, held, written>>
Free == <<0, 0>>

Init ==
  /\ attempt = [c \in Client |-> 0]
  /\ holder = [m \in Master |-> Free]
  /\ counted = [m \in Master |-> {}]
  /\ count = [m \in Master |-> 0]
  /\ held = [c \in Client |-> {}]
  /\ written = [r \in Resource |-> 0]

Try(c) ==
  /\ attempt[c] + 1 \in Attempt
  /\ attempt' = [attempt EXCEPT ![c] = @ + 1]
  /\ UNCHANGED <<holder, counted, count, held, written>>

\* SET NX PX: a master grants a lock that is free, also to an attempt that is over.
Lock(m, c, a) ==
  /\ holder[m] = Free
  /\ a <= attempt[c]
  /\ holder' = [holder EXCEPT ![m] = <<c, a>>]
  /\ UNCHANGED <<attempt, counted, count, held, written>>

\* The holder gives the lock back, or its time is over.
Release(m) ==
  /\ holder' = [holder EXCEPT ![m] = Free]
  /\ UNCHANGED <<attempt, counted, count, held, written>>

\* The second round: a master stores its holder's token if it is the highest yet.
Count(m, t) ==
  /\ holder[m] # Free
  /\ t > count[m]
  /\ count' = [count EXCEPT ![m] = t]
  /\ counted' = [counted EXCEPT ![m] = @ \cup {<<holder[m][1], holder[m][2], t>>}]
  /\ UNCHANGED <<attempt, holder, held, written>>

\* A client holds the lock when a majority of the masters have stored its token.
Hold(c, t) ==
  /\ 2 * Cardinality({m \in Master : <<c, attempt[c], t>> \in counted[m]}) > Cardinality(Master)
  /\ held' = [held EXCEPT ![c] = @ \cup {<<attempt[c], t>>}]
  /\ UNCHANGED <<attempt, holder, counted, count, written>>

\* The resource refuses a token that is lower than one it has seen.
Write(r, t) ==
  /\ \E c \in Client : \E grant \in held[c] : grant[2] = t
  /\ t >= written[r]
  /\ written' = [written EXCEPT ![r] = t]
  /\ UNCHANGED <<attempt, holder, counted, count, held>>

Next ==
  \/ \E c \in Client : Try(c)
  \/ \E m \in Master, c \in Client, a \in Attempt : Lock(m, c, a)
  \/ \E m \in Master : Release(m)
  \/ \E m \in Master, t \in Token : Count(m, t)
  \/ \E c \in Client, t \in Token : Hold(c, t)
  \/ \E r \in Resource, t \in Token : Write(r, t)

Spec == Init /\ [][Next]_vars

\* No token is given twice.
UniqueTokens ==
  \A c, d \in Client : \A one \in held[c], other \in held[d] :
    one[2] = other[2] => c = d /\ one = other
=============================================================================
