"""Stores the metadata log, in a Raft quorum or in ZooKeeper.

Begin with `store`, which defines `MetadataStore`, the interface that the rest of a node uses. It
has two implementations. `kraft` keeps the log on the nodes' own disks, and replicates it with the
pure state machine in `raft`. `zookeeper` keeps it in znodes.

Both use `fold`, which replays committed batches into the metadata image, and turns the controller's
decisions into batches with `metadata_batch`. `image_difference` computes a delta when the batches
between two images are not available. `slowness` lengthens timeouts on a busy machine.
"""
