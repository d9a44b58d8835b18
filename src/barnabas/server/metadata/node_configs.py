"""A node's brokers share the dynamic configs that are set for the node's id.

A value that is set for an extra broker's own id comes first.

Release 0.4.0 did not share them, and an upgrade must not begin to delete records. So an extra broker
*withholds* the node's values that would make it delete more, until its registration has the feature
`SHARES_CONFIGS`. A new broker registers with it. An upgraded one does so at its first start at which
it withholds nothing.
"""

from typing import Final

from barnabas.placement.defaults import BROKER_CONFIGS, tightened
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.values import ConfigError
from barnabas.server.metadata.features import SHARES_CONFIGS
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import BROKER

#: These describe one broker's ports and folders.
_UNSHARED: Final = ("listeners", "listener.security.protocol.map", "cordoned.log.dirs")


def configured(config: BrokerConfig, image: MetadataImage) -> BrokerConfig:
    """Apply the image's dynamic configs. Raises `ConfigError` if they contradict each other."""
    cluster, own = image.configs.of(BROKER, ""), image.configs.of(BROKER, str(config.node_id))
    if config.first_broker_id == config.node_id:
        return config.with_dynamic(cluster, own)
    skipped = {*_UNSHARED, *withheld(config, image)}
    stored = image.configs.of(BROKER, str(config.first_broker_id))
    node = {name: value for name, value in stored.items() if name not in skipped}
    try:
        return config.with_dynamic(cluster, own, node)
    except ConfigError:
        # Only the first broker has validated the node's values, so they may contradict this one's.
        # Keep the node's retention even then, or the value in the file might delete records.
        return config.with_dynamic(cluster, own, {n: node[n] for n in BROKER_CONFIGS if n in node})


def shares_all(config: BrokerConfig, image: MetadataImage) -> bool:
    """Whether this broker has registered with `SHARES_CONFIGS`."""
    registered = image.cluster.brokers.get(config.node_id)
    return registered is not None and SHARES_CONFIGS in registered.features


def withheld(config: BrokerConfig, image: MetadataImage) -> list[str]:
    """The names of the node's dynamic configs that this extra broker withholds."""
    if shares_all(config, image):
        return []
    ids = ("", str(config.first_broker_id), str(config.node_id))
    cluster, node, own = (image.configs.of(BROKER, each) for each in ids)
    beneath = {**config.static, **cluster}
    return sorted(tightened({**beneath, **own}, {**beneath, **node, **own}))
