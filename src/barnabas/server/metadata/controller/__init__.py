"""The controller's decisions: functions from an image and a request to records and a response.

A decision does not change the image. Its records are appended to the metadata log, and only the
replay of that log changes the image. The response is sent once the records are committed. The
handlers authorise a request before it gets here.

Begin with `decision`, which has the shared types. Most other modules serve one API each. These ones
choose partitions' leaders:

| module             | what it does                                                            |
|--------------------|-------------------------------------------------------------------------|
| `partition_change` | the rules for the leader, the ISR and the eligible replicas; read first |
| `leadership`       | sets up such a change from the image                                    |
| `log_comparison`   | elects by the replicas' logs when no replica is known to be safe        |
| `broker_changes`   | applies the rules when a broker is fenced, returns or restarts          |
| `isr_changes`      | applies a leader's proposal for a new ISR                               |
| `elections`        | holds preferred and unclean elections on request                        |
| `balancing`        | holds them periodically                                                 |

`registration`, `heartbeat` and `sessions` decide which brokers count as alive.
"""
