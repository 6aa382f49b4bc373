---- MODULE Quorum ----
(* The quorum systems of a set of nodes: any two quorums meet, and a quorum *)
(* remains one if a node joins it.                                          *)

QuorumSystem(nodes) ==
  {system \in SUBSET SUBSET nodes :
     /\ system # {}
     /\ \A one, other \in system : one \cap other # {}
     /\ \A quorum \in system, node \in nodes : quorum \cup {node} \in system}
====
