"""What a release's manual shows, by section of the public API's snapshot.

Each section gets the names that the manual shows for it, or a pattern where the manual promises a
whole family, such as "Kafka's REST API". Names are read only from the pages and headings about
that subject, and only from code: `name` or `limit` is a word of almost every page.
"""

import re
from pathlib import Path

EVERY = re.compile("")
_USES = {
    "__enter__": r"(?m)`with\b|^ *with ",
    "__aenter__": r"\basync with\b",
    "__iter__": r"(?m)^ *for .* in ",
    "__aiter__": r"\basync for\b",
    "__await__": r"\b[Aa]wait",
}
"""The special methods of a class, and how its description shows that it has one."""
_CLIENTS = {
    "Producer": ("from-other-clients.md#Settings", "python-client.md"),
    "Consumer": ("from-other-clients.md#Settings", "python-client.md"),
    "ShareConsumer": ("queues.md#Settings",),
    "Admin": ("admin.md#Settings",),
    "KafkaStreams": ("streams*.md", "reference/streams.md"),
}
_CONFIG_TABLES = {
    "The node": "node",
    "Topics": "topic",
    "Groups": "group",
    "Subscriptions to clients' metrics": "client metrics",
}


class Manual:
    """README.md and docs/ of the checkout at `root`."""

    def __init__(self, root: Path):
        self.docs = root / "docs"
        self.everything = self.read("../README.md", "**/*.md")

    def read(self, *places):
        """The text of each glob below docs/, or of `PAGE#HEADING`. A place that is gone is an error."""
        texts = []
        for pattern, _, heading in (each.partition("#") for each in places):
            pages = [page.read_text("utf-8") for page in sorted(self.docs.glob(pattern))]
            assert pages, f"the manual has no {pattern}"
            texts += [sections(page, "#{2,3}")[heading] if heading else page for page in pages]
        return re.sub(r"<!--.*?-->", "", "\n".join(texts))


def sections(text, level):
    """The text below each heading of that level, up to the next one."""
    parts = re.split(rf"(?m)^{level} (.*)$", text)
    return {title.strip("`"): body for title, body in zip(parts[1::2], parts[2::2], strict=True)}


def code(text):
    """Each span of code, and each line of a block of code."""
    found = re.findall(r"(?s)```\w*\n(.*?)```|`([^`\n]+)`", text)
    return [line.strip() for block, span in found for line in (block or span).splitlines()]


def words(text, pattern=r"\w+"):
    return {word for each in code(text) for word in re.findall(pattern, each)}


def settings(text):
    """The names that stand alone as code, or before a value. `a.{b,c}.d` stands for two."""
    text = re.sub(
        r"`([\w.]+)\{([\w,]+)\}([\w.]*)`",
        lambda found: " ".join(f"`{found[1]}{each}{found[3]}`" for each in found[2].split(",")),
        text,
    )
    return words(text, r"^[a-z][\w.]*(?=$|[=:])")


def first_cells(text):
    return "\n".join(re.findall(r"(?m)^\| (`.*?) \|(?: |$)", text))


def lines(text, pattern):
    return "\n".join(each for each in text.splitlines() if re.search(pattern, each))


def imports(text):
    """`module:name` of each import of Barnabas."""
    found = re.findall(r"from (barnabas[\w.]*) import (\([^)]*\)|[\w, ]+)", text)
    listed = ((module, re.sub(r" as \w+", "", given)) for module, given in found)
    return {f"{module}:{name}" for module, given in listed for name in re.findall(r"\w+", given)}


def _declared(text):
    """The parameters in a description's signature, and its attributes."""
    signature = "".join(re.findall(r"(?s)\A\s*(?:Import it.*?\n\n)?```python\n(.*?)```", text))
    fields = words(first_cells(text))
    return {*re.findall(r"\*+|\w+", signature), *fields, *(f".{n}" for n in fields)}


def python_names(manual):
    imported = imports(manual.everything)
    for page in sorted(manual.docs.glob("reference/api/*.md")):
        module, text = page.stem, page.read_text("utf-8")
        exported = words(lines(text, "^This module also exports"))
        described = sections(text, "##")
        for name, whole in described.items():
            own, members = whole.partition("\n### ")[0], sections(whole, "###")
            if home := re.search(r"Import it from `(.*)`", own):
                imported.add(path := f"{home[1]}:{name}")
            else:
                exported.add(name)
                path = f"{module}:{name}"
            uses = {each for each, shown in _USES.items() if re.search(shown, whole)}
            # A record's constructor also takes the attributes of its base.
            bases = words(lines(own, "^A subclass of"))
            inherited = words(first_cells("".join(described.get(each, "") for each in bases)))
            parts = {*(each.removeprefix(name) for each in members), *(f"<{b}" for b in bases)}
            yield path, _declared(own) | uses | inherited | parts
            for member, description in members.items():
                yield path + member.removeprefix(name), _declared(description)
        yield module, exported
    yield "documented imports", imported
    yield "pytest fixtures", set(sections(manual.read("reference/api/*.pytest_plugin.md"), "##"))


def command_line(manual):
    text = manual.read("reference/commands.md")
    found = {"barnabas": text.partition("\n## ")[0], **sections(text, "#{2,3}")}
    for name, own in found.items():
        if name.startswith("barnabas"):
            shared = found["Options for connecting"] if "#options-for-connecting" in own else ""
            yield f"$ {name}", {"argument", *words(first_cells(own + shared), r"^-[\w.-]+")}
    # They "take the same flags" as Kafka's, apart from those that their help lacks too.
    for script in words(first_cells(manual.read("kafka-scripts.md#Flags")), r"^[\w-]+$"):
        yield f"$ {script}", EVERY


def configs(manual):
    for heading, kind in _CONFIG_TABLES.items():
        yield f"{kind} configs", settings(first_cells(manual.read(f"configuration.md#{heading}")))
    shared = manual.read("reference/security.md#Client settings")
    shared += lines(manual.read("python-client.md#Settings"), r"^\| All ")
    oauth = {f"sasl.oauthbearer.{each}" for each in settings(lines(shared, "^. OAuth"))}
    for client, places in _CLIENTS.items():
        other = "Consumer" if client == "Producer" else "Producer"
        own = re.sub(rf"(?m)^(\| |- \*\*){other}\b.*(\n  .*)*", "", manual.read(*places))
        yield f"configs of {client}", settings(own + shared) | oauth
    guides = manual.read("connect*.md", "change-capture*.md")
    yield "configs of Connect workers", settings(guides)
    yield "configs of every connector", settings(guides + manual.read("**/barnabas.connect*.md"))
    for title, text in sections(manual.read("reference/connectors.md"), "###").items():
        names = lines(text, "^Names: ") + "".join(re.findall(r"Also named .*", text))
        yield f"plugin {title}", set(code(names + first_cells(text)))


def application_file(manual):
    text = manual.read(
        "dev.md#The file",
        "command-line.md#Topics, users and ACLs from a file",
        "production.md#Say what each program uses",
        "gateway.md#Webhooks",
        "reference/commands.md#barnabas quotas set",
    )
    keys = words(text, r"[a-z_]+")
    # The manual names "`user_default: true` and so on".
    yield "keys of barnabas.yaml", keys | {f"{each}_default" for each in keys}


def routes(manual):
    def paths(text):
        return words(text, r"(?:^|^GET |^POST |localhost:8082)(/[a-z][\w/-]*)")

    def below(text, methods):
        first = sorted({each.split("/")[1] for each in paths(text)})
        return re.compile(rf"({methods}) /({'|'.join(first)})\b")

    yield "routes of a node", paths(manual.read("operations.md#Health", "monitoring.md"))
    yield "routes of Streams", paths(first_cells(manual.read("streams.md")))
    yield "routes of the registry", below(manual.read("schema-registry.md#Routes"), r"\w+")
    assert "[Kafka's REST API]" in manual.read("connect.md")
    yield "routes of Connect", EVERY
    # The manual names the protocol of the logs, which fixes their path.
    gateway = manual.read("gateway.md", "events.md#Over HTTP")
    gateway = gateway.replace("OTLP over HTTP", "`/v1/logs`")
    yield "routes of the gateway", below(gateway, "GET|POST")
    yield "gateway", words(gateway, r'^\w+$|(?<=")\w+(?=":)') | {"status"}
    assert "are those of the proxy's version 2" in gateway
    yield "REST Proxy", EVERY
    yield "address of a dashboard", words(manual.read("console.md#Dashboards"))


def surroundings(manual):
    text = manual.everything
    metrics = words(text, r"^(?:barnabas|kafka)_[a-z]+_\w+")
    libraries = words(first_cells(manual.read("reference/metrics.md")))
    yield "metrics of the libraries", libraries
    yield "metrics of a node", metrics - libraries
    yield "loggers", set(re.findall(r"barnabas\.[\w.]*\w", lines(text, r"\blog(ger)?\b")))
    yield "environment variables", set(re.findall(r"\bBARNABAS_[A-Z_]+", text))
    yield "image", words(manual.read("**/containers.md"), r"[\w/.-]+")
    last_cells = re.findall(r"(?m)\| [^|]* \|$", manual.read("connectors.md"))
    yield "extras", words("\n".join(re.findall(r"\b[Ee]xtras?\b[^.]*", text) + last_cells))
    commands = lines(text, r"(^|\$ |`)make [a-z]")
    yield "Make", {*words(text, r"^(?:\$ )?make ([a-z-]+)"), *re.findall(r"([A-Z]+)=", commands)}


def shown(root):
    """The names or the pattern of each section, for the checkout at `root`."""
    manual = Manual(root)
    readers = (python_names, command_line, configs, application_file, routes, surroundings)
    return {section: names for reader in readers for section, names in reader(manual)}
