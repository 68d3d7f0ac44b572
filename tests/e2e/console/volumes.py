"""Expects a failed backup on the start page, and prints the rows of the console's page of volumes: volumes.py LINK"""

import sys

from browser import Browser

with Browser() as browser:
    browser.open(sys.argv[1])
    browser.see("the backup of us-east-1/default/rows failed")
    browser.script("location.hash = '#/volumes'")
    browser.see("Last operation")
    browser.until("the Backup column shows an age", "/^[0-9]/.test(document.querySelector('tr.row')?.cells[5].innerText)")
    print(browser.script("document.querySelector('main table').innerText"))
    assert not browser.faults, browser.faults
