"""Authentication of connections, and the node's authorizer."""
