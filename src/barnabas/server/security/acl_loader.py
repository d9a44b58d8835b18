"""Creates the configured authorizer, and keeps it up to date with the ACLs in the metadata."""

from typing import TYPE_CHECKING

from barnabas.server.authorization.authorizer import AllowAll, Authorizer
from barnabas.server.authorization.standard_authorizer import StandardAuthorizer
from barnabas.server.config.listener_security import super_users

if TYPE_CHECKING:
    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.metadata_store.store import MetadataStore


def make_authorizer(config: BrokerConfig) -> Authorizer:
    """The configured authorizer. Without `authorizer.class.name` everything is allowed."""
    if not config.get_str("authorizer.class.name"):
        return AllowAll()
    allow = config.originals.get("allow.everyone.if.no.acl.found", "").strip().lower() == "true"
    return StandardAuthorizer(super_users(config), allow_if_no_acl=allow)


def load_acls(metadata: MetadataStore, authorizer: Authorizer) -> None:
    """Load the metadata's ACLs into the authorizer, now and whenever they change.

    Call this once the metadata has caught up. Until then only super users may act, because a deny
    ACL could be missing.
    """
    if not isinstance(authorizer, StandardAuthorizer):
        return

    def publish(old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        del delta
        if new.acls.acls is not old.acls.acls:
            authorizer.load(new.acls.acls.values())

    authorizer.load(metadata.image.acls.acls.values())
    metadata.subscribe(publish)
