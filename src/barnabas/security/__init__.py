"""Authentication, ACLs and security settings, shared by clients and nodes. Pure.

- Settings: begin with `settings.py`, which turns Java's and librdkafka's names into typed settings.
  `jaas.py` and `jaas_file.py` parse JAAS, and `layers.py` merges several sets of settings.
- Logins: `sasl.py` and `scram.py` have the SASL mechanisms. `principal_mapping.py` derives a user
  name from a client certificate, and `basic_auth.py` checks HTTP logins.
- Authorisation: `acls.py` and `operations.py` define ACLs.

Code that reads key stores or fetches tokens is in `host/credentials/`.
"""
