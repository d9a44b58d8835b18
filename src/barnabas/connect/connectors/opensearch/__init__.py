"""The sink for OpenSearch and Elasticsearch, under Confluent's and Aiven's class names.

Start with `sink.py`, which is the task. The other modules are listed in the order of their use:

  settings.py   reduces both vendors' settings to one set of options
  documents.py  turns a record into a write, with an id and a version
  upserts.py    merges an upsert into the stored document
  indices.py    creates the index and its mapping, and checks them around each request
  bulk.py       sends the writes through client.py, and classifies the failures
  versions.py   decides whether a version conflict is only a replayed record
"""
