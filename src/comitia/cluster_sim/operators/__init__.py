"""Seeds in which operators run the real code of `comitia.ops`: `comitia sim --cluster --operators`.

- `drawing` draws the rounds of a seed, and `script` plays them on the `cluster`, whose
  machines may have `host_names`.
- An `operator` types `commands`, and `disasters` has those that make a new cluster.
- The oracles: `effects` compares each `configuration` with the commands' plans, `identities`
  watches IDs and second clusters, `advice` follows the status, `blame` reads it, and `writer` keeps
  the data in view.
"""
