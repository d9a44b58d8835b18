"""Normalises IP addresses, so that each address has one spelling that can serve as a key."""


def canonical_address(text: str) -> str | None:
    """The canonical text of an IP address; None for anything else, such as a host name.

    As in Java, an IPv4-mapped IPv6 address becomes IPv4, and a link-local zone is ignored.
    """
    if text.isascii() and text.replace(".", "").isdigit() and text.count(".") == 3:
        parts = text.split(".")
        plain = all(part and str(int(part)) == part and int(part) < 256 for part in parts)
        return text if plain else None
    if ":" not in text:
        return None
    from ipaddress import IPv6Address  # imported late, as that takes milliseconds

    try:
        address = IPv6Address(text.partition("%")[0])
    except ValueError:
        return None
    mapped = address.ipv4_mapped
    return str(address if mapped is None else mapped)
