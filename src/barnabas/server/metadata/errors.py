"""The error for metadata records that cannot be read or applied."""


class MetadataError(Exception):
    """A committed metadata record cannot be read or applied.

    Fatal to the node: continuing with an image that differs from the other nodes' would be worse
    than stopping. Kafka stops as well.
    """
