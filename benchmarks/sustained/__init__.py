"""Minutes of load on three nodes, through restarts and a kill."""
