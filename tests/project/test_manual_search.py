"""The built manual's own search, in a browser, finds the answers to beginners' questions.

The questions are worded as in public issues and tutorials about Kafka's clients. A question is
answered if one of the first four hits shows a link to its answer, without being unfolded.
"""

import os
import re
import subprocess
import sys
from urllib.parse import quote

import pytest

from tests.interop import outside
from tests.support.paths import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.release]

LAST = "how-do-i.html#read-the-last"
NOTHING = "how-do-i.html#find-out-why-my", "how-do-i.html#read-from-the-beginning"
REACH = "how-do-i.html#reach-it", "containers.html#a-node-the-registry"
RUNNING = "how-do-i.html#find-out-why-i", "how-do-i.html#reach-it"
#: The ranking and the synonyms were tuned with these, so new questions will do worse.
QUESTIONS = {
    "How to get the last message produced": LAST,
    "Can the Consumer consume message from a given timestamp?": "how-do-i.html#start-a-consumer",
    "Consumer not seeing message if started after message published": NOTHING,
    "Not able to connect Kafka broker outside of docker-compose": REACH,
    "NoBrokersAvailable problem": RUNNING,
    "Delete Messages from a Topic in Apache Kafka": "how-do-i.html#delete-all",
    "check the number of messages in topic": "how-do-i.html#count",
    "send and read json data through kafka": "how-do-i.html#send-and-read-json",
    "How do Consumer Groups and Offsets work in Kafka?": "concepts.html#consumers",
    "consume from beginning of topic": "how-do-i.html#read-from-the-beginning",
    "How can one read the last x messages from a topic": LAST,
    "Consumer never receives a message": NOTHING,
    "can't connect by other docker container": REACH,
    "Why I'm getting Broker may not be available error?": RUNNING,
    "How commit offset ?": "how-do-i.html#commit",
    "purge topic": "how-do-i.html#delete-all",
    "increase partitions on existing topics": "how-do-i.html#add-partitions",
    "Consumer restart causes duplicate messages": "how-do-i.html#commit",
    "How long to keep messages": "how-do-i.html#keep-messages",
    "message size is over 1Mb": "how-do-i.html#send-a-large",
    "KafkaConsumer - get the latest N messages": LAST,
    "specify a special offset from which to read the topic": "how-do-i.html#start-a-consumer",
    "No msg with auto_offset_reset=latest": NOTHING,
    "connect to docker-kafka from external client (using python)": REACH,
    "Connection to node -1 could not be established": RUNNING,
    "Provide a way to reset offsets of topics' consumers": "how-do-i.html#replay",
    "List Topics": "how-do-i.html#create",
    "How partitions work": "concepts.html#topics",
    "How does a consumer work in Kafka?": "concepts.html#consumers",
    "How long messages stay before they are deleted": "how-do-i.html#keep-messages",
    "Is there anyway to consume the last x messages for kafka topic?": LAST,
    "expose external port failed": REACH,
    "External connection to brokers": REACH,
    "Can't connect to Kafka": RUNNING,
    "reset offset to earliest in kafka-consumer-groups": "how-do-i.html#replay",
    "Delete Topic": "how-do-i.html#delete-all",
    "Create Topic": "how-do-i.html#create",
    "manual commit Example": "how-do-i.html#commit",
    "Consumer example only polls if sending occurs later than receiving": NOTHING,
    "how do I empty a topic": "how-do-i.html#delete-all",
    "retry a failed message": "how-do-i.html#retry",
    "keep order of messages": "how-do-i.html#keep-messages-in-order",
    "clear all data in a topic": "how-do-i.html#delete-all",
    "messages disappear after a week": "how-do-i.html#keep-messages-longer",
    "set up SASL authentication": "security.html",
    "remove all records from a topic": "how-do-i.html#delete-all",
    "how many messages are in my topic": "how-do-i.html#count",
    "MessageSizeTooLargeError": "how-do-i.html#send-a-large",
    "How to View Topic Details": (
        "how-do-i.html#create",
        "reference/commands.html#barnabas-topics",
    ),
}
VISIBLE_LINKS = """return [...document.querySelectorAll(".md-search-result__item")].slice(0, 4)
    .map(hit => [...hit.querySelectorAll(":scope > a")].map(link => link.href))"""


@pytest.fixture(scope="module")
def search(tmp_path_factory):
    """Returns the links that each of the first four hits shows, relative to the site."""
    from tests.console.browser import chromium

    site = tmp_path_factory.mktemp("manual")
    environment = os.environ | {"PYTHONPATH": str(outside.MKDOCS.need())}
    # `make docs` checks the links.
    command = [sys.executable, "-m", "mkdocs", "build", "--no-strict", "--site-dir", site]
    subprocess.run(command, cwd=REPOSITORY, env=environment, check=True)
    with chromium() as driver:

        def hits(question):
            driver.get(f"{site.as_uri()}/index.html?q={quote(question)}")
            found = eventually(lambda: driver.execute_script(VISIBLE_LINKS))
            links = ((link.removeprefix(f"{site.as_uri()}/") for link in hit) for hit in found)
            return [[re.sub(r"\?[^#]*", "", link) for link in hit] for hit in links]

        yield hits


def test_nine_of_ten_questions_are_answered(search):
    found = {question: search(question) for question in QUESTIONS}
    missed = {
        question: hits
        for question, hits in found.items()
        if not any(link.startswith(QUESTIONS[question]) for hit in hits for link in hit)
    }
    assert len(missed) <= len(QUESTIONS) / 10, missed


@pytest.mark.parametrize("word", ["consumer", "Producer", "window", "backup", "connector"])
def test_a_guide_comes_before_the_reference(search, word):
    assert not search(word)[0][0].startswith(("reference/", "configuration", "repository/"))


@pytest.mark.parametrize(
    ("name", "page"),
    [
        ("offsets_for_times", "reference/api/barnabas."),
        ("log.cleaner.backoff.ms", "configuration"),
    ],
)
def test_a_name_still_finds_its_reference(search, name, page):
    assert any(hit[0].startswith(page) for hit in search(name))


@pytest.mark.parametrize(
    ("question", "answer"),
    [
        ("send a webhook to a topic", "how-do-i.html#receive-a-webhook"),
        ("CORS", "gateway.html#streams-for-browsers"),
        ("why does log.retention.byte delete nothing?", "configuration.html"),
        ("purge topic", "how-do-i.html#delete-all"),  # only by a synonym
        ("unit testing a consumer", "testing.html"),  # no recipe comes before it
    ],
)
def test_the_answer_comes_first(search, question, answer):
    assert any(link.startswith(answer) for link in search(question)[0])
