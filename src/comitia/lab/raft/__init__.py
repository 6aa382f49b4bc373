"""The Raft lab: Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm
(extended version), 2014, Figure 2 and sections 5 and 8.
"""
