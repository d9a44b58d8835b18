"""How the event loop's time is shared between connections and background work."""
