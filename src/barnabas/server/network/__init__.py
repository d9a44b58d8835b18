"""Listeners and connections: bytes to frames, responses in order, back-pressure."""
