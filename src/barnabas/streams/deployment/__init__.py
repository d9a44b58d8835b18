"""Checks at each start that a topology fits the state that earlier deployments have left.

The *manifest* is a record in the cluster that describes the deployed stores and repartition topics,
which are together called *parts*. A start compares its topology with the manifest. The result is a
*verdict*: warnings, and refusals that prevent the start. Begin with `deployer`, which runs these
steps:

1. `survey` reads the manifest, the topics and the group's offsets into a `snapshot`.
2. `parts` describes the new topology, with hashes of its functions from `source_hash`. `renaming`
   gives parts with generated names the names that they were deployed under.
3. `decision` judges the snapshot: `verdict` compares the two topologies, and `positions` says where
   each input resumes.
4. `reconcile` creates the internal topics, and gives them the configs in `topic_configs`.
5. `manifest_topic` writes the new manifest, in the format of `manifest`.

`ownership` finds an application's internal topics, for a reset or when there is no manifest.
docs/streams-deployments.md describes the checks for users.
"""
