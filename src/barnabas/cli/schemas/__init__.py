"""`barnabas schemas`: manage the schemas in a registry, and move them between registries."""
