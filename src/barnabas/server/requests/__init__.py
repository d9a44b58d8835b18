"""From a frame to its handler and back: dispatch, authorization, quotas, size limits."""
