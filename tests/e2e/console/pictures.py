"""Takes the pictures of the README from a cluster that runs:

    pictures.py "$(berth console --no-browser)" docs/pictures"""

import sys
import time

from browser import Browser

PICTURES = {
    "start": ("#/", "document.querySelectorAll('.turn').forEach((turn, at) => at === 2 && turn.click())"),
    "service": ("#/service/default/shop", ""),
}


def main():
    link, folder = sys.argv[1:]
    with Browser(1200, 760, isolated=False) as browser:
        browser.open(link)
        for name, (place, step) in PICTURES.items():
            browser.until("the page", "!!document.querySelector('main')")
            browser.script(f"location.hash = {place!r}")
            browser.until("a table", "!!document.querySelector('main table')")
            browser.script(step)
            # What is measured comes a moment later.
            time.sleep(2)
            browser.picture(f"{folder}/{name}.png")


main()
