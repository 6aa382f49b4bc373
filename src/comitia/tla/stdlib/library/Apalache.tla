---- MODULE Apalache ----
(* The operators of the symbolic checker Apalache, for a checker that enumerates states. *)
LOCAL INSTANCE Naturals
LOCAL Folding == INSTANCE SequencesExt

left := right == left = right
Guess(set) == CHOOSE item \in set : TRUE
Gen(size) == CHOOSE any : TRUE

SetAsFun(pairs) ==
  [key \in {pair[1] : pair \in pairs} |->
    (CHOOSE pair \in pairs : pair[1] = key)[2]]
MkSeq(length, Item(_)) == [at \in 1..length |-> Item(at)]
FunAsSeq(function, length, capacity) ==
  [at \in 1..(IF length < capacity THEN length ELSE capacity) |-> function[at]]

ApaFoldSeqLeft(Step(_, _), first, items) == Folding!FoldLeft(Step, first, items)
ApaFoldSet(Step(_, _), first, set) == ApaFoldSeqLeft(Step, first, Folding!SetToSeq(set))
Repeat(Step(_, _), times, first) ==
  ApaFoldSeqLeft(Step, first, [at \in 1..times |-> at])

\* Hints for Apalache's solver.
Skolem(formula) == formula
Expand(set) == set
ConstCardinality(formula) == formula
====
