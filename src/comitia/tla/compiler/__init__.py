"""Compiles TLA+ expressions and actions to Python code.

`analysis` resolves names and finds what an expression depends on.  `expressions` compiles
expressions, with the help of `constructs` and `operator_calls`.  `actions` compiles the search for
successor states.  Both write into a `GeneratedCode`, whose functions call `runtime`.
"""
