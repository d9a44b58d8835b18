"""A node with two log directories, and where its partitions are."""

from barnabas.wire.messages.describe_log_dirs_request import DescribeLogDirsRequest
from barnabas.wire.messages.describe_log_dirs_response import DescribeLogDirsResponse
from tests.server.calm import Session

TWO = {"log.dirs": "/data,/more"}


def homes(s: Session, topic: str = "t") -> dict[int, str]:
    """Path of the log directory of each partition, as the node sees it."""
    assert s.node.node is not None
    manager = s.node.node._manager
    return {index: home.path for (name, index), home in manager.homes.items() if name == topic}


def assigned(s: Session, topic: str = "t") -> dict[int, str]:
    """The same as the metadata has it."""
    assert s.node.node is not None
    paths = {
        home.meta.directory_id: home.path
        for home in s.node.node._manager.directories
        if home.meta is not None
    }
    partitions = s.node.node.broker.image.topics.by_name[topic].partitions
    return {n: paths.get(p.directory(1) or b"", "?") for n, p in partitions.items()}


async def online(s: Session) -> dict[str, bool]:
    """Log directories by path; whether they are online."""
    answer = await s.ask(DescribeLogDirsRequest(None), DescribeLogDirsResponse)
    return {d.log_dir: d.error_code == 0 for d in answer.results}
