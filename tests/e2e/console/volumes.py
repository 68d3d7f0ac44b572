"""Prints the rows of the console's page of volumes: volumes.py LINK"""

import sys

from browser import Browser

with Browser() as browser:
    browser.open(sys.argv[1])
    browser.see("Volumes")
    browser.script("location.hash = '#/volumes'")
    browser.see("Last operation")
    print(browser.script("document.querySelector('main table').innerText"))
    assert not browser.faults, browser.faults
