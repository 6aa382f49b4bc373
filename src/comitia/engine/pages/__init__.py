"""A SQLite file that is replicated by the changed bytes of its pages.

    SQLite -> vfs -> overlay --entries--> the replicated log --entries--> store (at every member)

One member lets SQLite commit into an `overlay`, and the difference becomes one of the `entries` of
the log.  Every member appends the resulting pages to a `journal`, and later writes them back to the
`main_file`.  The `store` joins the two, and gives each reader a `snapshot`.

A *page* here is always 4 KiB of the file, whichever size SQLite's own pages have.
"""
