"""The command line. `barnabas.cli.main:main` is its entry point.

`main.py` lists the commands and their modules. There is a folder for each subject, and `common/`
has the code that they share. A command reports an error by raising `Failure` (`common/exits.py`).
It prints data to stdout, and messages for the user to stderr.
"""
