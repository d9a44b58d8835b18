"""Regular expressions with RE2's syntax and linear run time, for installations without RE2.

RE2 has no wheels for musl, so it is the optional extra `re2`. Python's `re` can't replace it,
because a client's pattern could take exponential time. The tests compare this package with RE2.

Begin with `Pattern` in `matching.py`, which runs the automaton. `program.py` compiles a pattern
into that automaton, and `characters.py` parses the character classes.
"""
