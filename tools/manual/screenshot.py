"""Takes the README's picture of the console: `python -m tools.manual.screenshot`.

It needs Chromium, and takes a minute, because the charts show real traffic on three nodes. The
picture leaves out the sidebar's footer, whose version would be stale at the next release.
"""

import random
import time

from barnabas.sync import Producer
from barnabas.testing import Cluster
from tests.console.browser import Page, chromium
from tests.console.running import console
from tools.manual.repository import ROOT

#: Each topic's partitions, and its records in a tenth of a second.
TOPICS = {"logs": (3, 2), "orders": (6, 8), "payments": (6, 4), "web.clicks": (6, 16)}
SECONDS = 60


def send_traffic(servers: str) -> None:
    with Producer(bootstrap_servers=servers) as producer:
        for _ in range(SECONDS * 10):
            for topic, (_, records) in TOPICS.items():
                for _ in range(random.randint(0, 2 * records)):
                    producer.send(topic, random.randbytes(150), key=random.randbytes(4))
            time.sleep(0.1)


def main() -> None:
    with chromium() as driver, Cluster(3, {"barnabas.ack.mode": "synced"}) as cluster:
        for topic, (partitions, _) in TOPICS.items():
            cluster.create_topic(topic, partitions)
        with console(cluster.bootstrap_servers) as served:
            driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ""})
            page = Page(driver, served.url)
            page.open("")
            send_traffic(cluster.bootstrap_servers)
            page.shows("Busiest topics")
            driver.execute_script("document.querySelector('footer').style.display = 'none'")
            page.save(str(ROOT / "docs" / "console.png"))


if __name__ == "__main__":
    main()
