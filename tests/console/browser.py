"""Chromium, and a page of the console in it."""

import os
import shutil
from contextlib import contextmanager, suppress

import pytest
from selenium import webdriver
from selenium.common.exceptions import WebDriverException
from selenium.webdriver.support.select import Select

from tests.interop import outside
from tests.support.waiting import eventually

FLAGS = (
    "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking "
    "--disable-component-update --disable-sync --disable-dev-shm-usage --no-proxy-server "
    "--window-size=1366,1100"
)


class Page:
    def __init__(self, driver, url):
        self.driver, self.url, self.width = driver, url, 1366

    def open(self, address):
        self.driver.get("about:blank")
        self.driver.get(f"{self.url}#/{address}")

    def all(self, selector):
        return self.driver.find_elements("css selector", selector)

    def text(self, selector="body"):
        script = "return [...document.querySelectorAll(arguments[0])].map(e => e.innerText)"
        return "\n".join(self.driver.execute_script(script, selector))

    def shows(self, text, selector="body"):
        with suppress(AssertionError):
            eventually(lambda: text in self.text(selector))
            return
        pytest.fail(f"{text!r} is not in {selector} of:\n{self.text()}")

    def click(self, label, row=None):
        """Click the last button with this label; with `row`, in the table row that has that text."""
        path = (
            f"//button[.='{label}']"
            if row is None
            else f"//tr[contains(., '{row}')]//button[.='{label}']"
        )
        self.press(path, -1, by="xpath")

    def press(self, selector, index=0, by="css selector"):
        """Waits for the element, and finds it again if a refresh has replaced it."""

        def clicked():
            with suppress(WebDriverException, IndexError):
                self.driver.find_elements(by, selector)[index].click()
                return True

        eventually(clicked)

    def first(self, selector):
        return eventually(lambda: self.all(selector))[0]

    def fill(self, **values):
        for name, value in values.items():
            control = eventually(lambda name=name: self.all(f"dialog [name={name}]"))[-1]
            control.clear()
            control.send_keys(value)

    def picture(self, name):
        if directory := os.environ.get("CONSOLE_SCREENSHOTS"):
            self.save(f"{directory}/{name}.light.png")
            self.look(dark=True)
            self.save(f"{directory}/{name}.dark.png")
        self.look(width=390)
        if directory:
            self.save(f"{directory}/{name}.phone.png")
        assert self.driver.execute_script("return document.documentElement.scrollWidth") <= 390
        self.look()

    def save(self, path):
        self.driver.execute_script("document.getAnimations().forEach(each => each.cancel())")
        self.driver.save_screenshot(path)

    def look(self, width=None, dark=False):
        width = width or self.width
        size = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [scheme]})

    def choose(self, selector, value):
        Select(eventually(lambda: self.all(selector))[-1]).select_by_value(value)

    def column(self, number):
        return self.text(f"main tbody td:nth-child({number})").split("\n")

    def closed(self):
        with suppress(AssertionError):
            eventually(lambda: not self.all("dialog"), seconds=30)
        assert self.text("dialog") == ""

    def clipboard(self):
        return self.driver.execute_async_script("navigator.clipboard.readText().then(arguments[0])")


@contextmanager
def chromium():
    options = webdriver.ChromeOptions()
    options.binary_location = outside.CHROMIUM.need()
    for flag in FLAGS.split() + ["--no-sandbox"] * (os.geteuid() == 0):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
    with webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver"))) as found:
        found.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "America/St_Johns"})
        found.execute_cdp_cmd(
            "Browser.grantPermissions",
            {"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]},
        )
        Page(found, "").look()
        yield found
