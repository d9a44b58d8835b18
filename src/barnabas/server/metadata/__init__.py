"""Cluster metadata: its records, the image that they build, and the controller's decisions.

Everything here is pure, with no clock or I/O. The metadata log is the only source of truth. An
*image* (`image`) is the cluster's state at one offset of that log. It is built by replaying the
records in order (`delta`), which is also called *folding* them. A snapshot is an image written out
as records again (`snapshot`). A controller *decision* (`controller`) reads an image and returns
records and a response, without changing anything.

Begin with `image.metadata` and `delta`. `framing` and `record_types` have the format of a record,
and `features` and `releases` the levels that select it. The package `metadata_store` keeps the log.
"""
