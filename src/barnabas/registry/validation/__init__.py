"""Checks produced records against the registry's state, without any I/O.

A broker calls these checks from `barnabas.server.schema_validation`. Begin with `batches`, which
finds the schema ids in a batch and checks each record. `membership` decides whether an id belongs
to a subject. `payloads` and `avro_data` check that the data decodes.
"""
