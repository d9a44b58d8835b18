"""`barnabas dev`: a node, its services and a user's programs, run from one file.

`operations/apply/` reads the file. `sources.py` finds each program's source files, `session.py`
decides which processes should run, and `processes.py` keeps them so. `events.py` reads their
logs, `access.py` has the logins, `members.py` and `tasks.py` look after groups and connectors, and
`data.py` names what is stored.
"""
