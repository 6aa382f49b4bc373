"""The front end's share of `comitia.engine.sql.legacy`, which needs the service layer.

`conversion` converts the databases of earlier versions, and `writing` writes to them until then.
"""
