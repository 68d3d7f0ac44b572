"""Takes the screenshots of the manual from a running cluster. It needs a project `shop` whose service `web` has some history of requests:

    pictures.py "$(berth console --no-browser)" docs/pictures"""

import sys
import time

from browser import Browser

# The address, the element to wait for, and the height.
PICTURES = {
    "start": ("#/", ".sparkline", 840),
    "project": ("#/project/default/shop", ".chart canvas", 790),
    "environment": ("#/service/default/shop-web?tab=environment", "[aria-label=Variables]", 720),
    "service": ("#/service/default/shop-web?tab=metrics", ".chart canvas", 752),
    "create-service": ("#/new-service?definition=shop-web", "form.page", 975),
}


def main():
    link, folder = sys.argv[1:]
    with Browser(isolated=False) as browser:
        browser.open(link)
        browser.until("the page", "!!document.querySelector('main')")
        for name, (place, element, height) in PICTURES.items():
            browser.call("Emulation.setDeviceMetricsOverride", width=1280, height=height, deviceScaleFactor=1, mobile=False)
            browser.script(f"location.hash = {place!r}")
            browser.until(name, f"!!document.querySelector({element!r})")
            # Usage arrives a moment later.
            time.sleep(2)
            browser.picture(f"{folder}/{name}.png")


main()
