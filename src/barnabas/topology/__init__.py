"""Stream processing topologies: the DSL, the Processor API and their execution, without I/O."""
