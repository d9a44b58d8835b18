"""The commands that write and read records: `barnabas produce`, `consume` and `dlq`.

- `produce.py` has the options. `stdin.py` reads bytes, `inputs.py` parses them into records,
  `encoding.py` applies schemas, and `sending.py` sends the records.
- `consume.py` has the options. `reading.py` runs a consumer, or `share_reading.py` a share
  consumer. `decoding.py` decodes keys and values.
- `dlq.py` has the commands for dead letters, with helpers in `dead_letters.py` and `redrive.py`.

`formats.py` has the text formats of both directions.
"""
