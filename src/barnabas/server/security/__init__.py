"""Authenticates connections, and sets up the node's authorizer.

Begin with `session.py`, which has the login states of one connection. `listener_security.py` holds
what the connections of a listener share: certificates, passwords and token keys. `token_logins.py`
adds logins with delegation tokens, and `acl_loader.py` creates the authorizer. The SASL mechanisms
themselves are in `barnabas/security/`.
"""
