"""Applies and exports a cluster's topics, configs, users, ACLs and quotas as a YAML file.

`spec.py` reads what the file wants, and `state.py` what the cluster has. `plan.py` (pure) compares
the two, and `execution.py` validates and makes the changes. They use only the client, so they work on
Apache Kafka too.

A file with a `name` is an application's. `application.py` reads its programs, connectors and
webhooks, `rights.py` (pure) works out their ACLs, and `deployment.py` adds them to the plan. `claims.py`
(pure) decides what each application owns, and `owner_topic.py` records that.
"""
