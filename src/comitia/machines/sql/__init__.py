"""The part of the SQL service's state that lives in memory; `comitia.engine.sql` has the rest."""
