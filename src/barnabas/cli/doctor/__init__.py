"""`barnabas doctor`: checks a configuration, a machine or a running cluster for problems.

Collecting facts is kept apart from judging them. `host/system/preflight.py` collects facts about
this machine, and `survey.py` about a running cluster. The `judge_*` functions turn facts into
findings (`findings.py`):

- before a start, `configuration.py` judges the configs and `machine.py` the machine;
- for a running cluster, `running.py` judges its state and `causes.py` the root causes;
- `security.py` serves both cases.

These modules are pure, except that `security.py` reads certificates itself. Begin with
`command.py`, which runs the checks and prints the findings.
"""
