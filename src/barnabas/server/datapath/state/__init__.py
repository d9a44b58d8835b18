"""What a replica decides by: producers and transactions, leader epochs, in-sync replicas. Pure."""
