"""Parses the files of a data directory for `barnabas log dump`, and finds the first bad byte.

`files.py` chooses the reader for a file. Each reader yields `Item`s (plain data, in file order),
and raises `Damage` where it cannot continue. The readers take buffers, and never open a file
themselves.
"""
