"""`barnabas bench`, which measures a cluster's throughput and latency."""
