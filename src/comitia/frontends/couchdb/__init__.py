"""The front end for CouchDB's HTTP API: a hub for applications that work offline.

`connection` receives a request, `auth` finds its user, and `routes` finds and guards its handler.
Handlers reach the cluster through `hub`; `comitia.engine.couchdb` keeps the documents.
"""
