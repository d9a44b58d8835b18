"""A deterministic simulator of machines, with virtual time and faulty disks and networks.

A node reaches the outside only through `ports.py`. This package implements those ports in memory,
and runs every machine (*host*) on one event loop. All random choices come from one seed. The same
seed therefore gives the same run, and a failure can be replayed.

Begin with `SimWorld` in `world.py`. A test of storage alone needs only a `SimDisk`.

| subject  | module                    | what it does                                          |
|----------|---------------------------|-------------------------------------------------------|
| a run    | `world`, `plan`, `trace`  | ties the parts together; fault rates; a hash of a run |
| time     | `loop`, `schedule`        | runs callbacks in virtual time, in a seeded order     |
|          | `guard`, `refusals`       | refuse real files, sockets, threads and randomness    |
| machines | `host`, `jobs`            | a host's ports; kills, pauses and power losses        |
| disks    | `disk_model`              | tracks which changes are durable and which are not    |
|          | `disk`, `file`            | implement the disk's ports on that model              |
|          | `disk_faults`             | decides which operations fail or are slow             |
| crashes  | `crash_choice`            | decides what a power loss leaves of unsynced changes  |
|          | `history`, `crashes`      | record a run, and enumerate the disks it could leave  |
| network  | `network`                 | links, their faults, and connection set-up            |
|          | `stream`                  | one end of a TCP connection                           |
"""

from barnabas.testing.sim.crashes import (
    CrashImage,
    CrashLimits,
    enumerate_crashes,
    enumerate_kills,
)
from barnabas.testing.sim.disk import SimDisk
from barnabas.testing.sim.disk_faults import DiskFault, DiskFaults, SimulatedCrash
from barnabas.testing.sim.history import History
from barnabas.testing.sim.host import SimHost, SimPorts
from barnabas.testing.sim.loop import SimDeadlock, SimLivelock, SimLoop
from barnabas.testing.sim.network import Fabric, SimNetwork
from barnabas.testing.sim.plan import FaultPlan
from barnabas.testing.sim.refusals import OutsideWorldError
from barnabas.testing.sim.world import SimFailure, SimWorld

__all__ = [
    "CrashImage",
    "CrashLimits",
    "DiskFault",
    "DiskFaults",
    "Fabric",
    "FaultPlan",
    "History",
    "OutsideWorldError",
    "SimDeadlock",
    "SimDisk",
    "SimFailure",
    "SimHost",
    "SimLivelock",
    "SimLoop",
    "SimNetwork",
    "SimPorts",
    "SimWorld",
    "SimulatedCrash",
    "enumerate_crashes",
    "enumerate_kills",
]
