"""This process and its machine: resource limits, memory, signals, standard streams and systemd.

`machine.py` implements `ports.Machine`. The other modules are independent helpers.
"""
