"""What operators do to a running cluster, as a library that every front end calls.

An operation reads the cluster and returns a plan. A second call runs the plan, and reports its
progress through a callback. Nothing here prints, asks, or parses a command line. So the commands,
Kafka's scripts and the console follow the same rules, and differ only in how they show the result.

Each question has one owner. These paths are below `barnabas/`:

  How far behind is this group?                 client/admin/lag.py, and lag_diagnosis.py for why
  What does this queue lack?                    client/admin/queues.py
  Which jobs does this queue have?              client/admin/queue_jobs.py
  Does this connector work?                     operations/connector_health.py
  Where would this reset go?                    operations/resets.py
  How many replicas has a topic, in a move too? placement/replicas.py, client/admin/assignments.py
  Which records would this change delete?       client/admin/data_loss.py
  Would this broker delete more of this topic?  placement/defaults.py
  Whose topic, config or ACL is this?           operations/ownership.py
  Which application owns it?                    operations/apply/claims.py

The package is private: its names may change in any release.
"""
