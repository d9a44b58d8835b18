"""The implementation of `ports.Disk` for real file systems.

Begin with `disk.py` (paths and directories) and `file.py` (an open file). They use `sync.py` to
sync many files together, `locks.py` for lock files, and `page_cache.py` and `file_region.py` to
read and send cached bytes without blocking.

`calls.py` hides the differences between operating systems, with the help of `windows.py`. On
Windows, `reopening.py` wraps the disk so that open files can be renamed and deleted.
"""
