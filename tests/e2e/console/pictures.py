"""Takes the screenshots of the manual from a running cluster. It needs a failing service, and a service `shop` with some history of requests:

    pictures.py "$(berth console --no-browser)" docs/pictures"""

import sys
import time

from browser import Browser

# The address, the element to wait for, a script to run, and the height.
PICTURES = {
    "start": ("#/", "[aria-label^='Tasks that failed']", "document.querySelector(\"[aria-label^='Tasks that failed'] .turn\").click()", 760),
    "service": ("#/service/default/shop?tab=metrics", ".chart canvas", "", 1020),
    "create-service": ("#/new-service?definition=shop", "form.page", "", 1000),
}


def main():
    link, folder = sys.argv[1:]
    with Browser(isolated=False) as browser:
        browser.open(link)
        browser.until("the page", "!!document.querySelector('main')")
        for name, (place, element, step, height) in PICTURES.items():
            browser.call("Emulation.setDeviceMetricsOverride", width=1200, height=height, deviceScaleFactor=1, mobile=False)
            browser.script(f"location.hash = {place!r}")
            browser.until(name, f"!!document.querySelector({element!r})")
            browser.script(step)
            # Usage and logs arrive a moment later.
            time.sleep(2)
            browser.picture(f"{folder}/{name}.png")


main()
