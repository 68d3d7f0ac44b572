"""Builds docs/ as a site in TARGET/manual, with Zensical: build.py TARGET

A broken link or anchor fails the build, and so does a page that loads something from another host.

The pages are written for GitHub, and link to other files of the repository. Zensical therefore gets a copy of them, in which each
such file is a page below source/. Within a folder, the navigation has the order in which docs/README.md links to the pages.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
DOCS = ROOT / "docs"
SECTIONS = {
    "start": "Start",
    "deploy": "Deploy",
    "network": "Network",
    "operate": "Operate",
    "security": "Security",
    "aws": "AWS tools",
    "reference": "Reference",
    "design": "Design notes",
}
# The page of a larger folder only names its files, so that a link to a crate does not put the crate into the site.
MAX_LINKED_FILES = 30
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"

FENCE = re.compile(r"^( *```.*?^ *```$)", re.MULTILINE | re.DOTALL)
CODE = r"`[^`\n]+`"
# The first alternative skips what only looks like a link.
LINK = re.compile(rf"{CODE}|\]\((?P<path>[^\s():#]+)(?P<anchor>#[^\s()]*)?\)")
OUTSIDE_RESOURCE = re.compile(r'<(?:link|script|img|iframe)\b[^>]*="((?:https?:)?//[^"]*)')


def outside_fences(text: str, change: Callable[[str], str]) -> str:
    return "".join(part if index % 2 else change(part) for index, part in enumerate(FENCE.split(text)))


def from_github(text: str) -> str:
    """Zensical needs four spaces before a nested list, and would show the backslash that GitHub needs before a pipe in a table's code."""
    text = re.sub(r"(?m)^ {2,3}(?=[*-] )", "    ", text)
    return re.sub(r"(?m)^\|.*", lambda row: re.sub(CODE, lambda code: code[0].replace(r"\|", "|"), row[0]), text)


def place(source: Path) -> Path:
    """Returns the path that a file or folder of the repository has among the copied pages."""
    if source.is_relative_to(DOCS) and source.is_file():
        return source.relative_to(DOCS)
    # Zensical leaves out hidden files, and README.md would take the address of its folder.
    name = re.sub(r"(^|/)\.", r"\1dot-", str(source.relative_to(ROOT))).replace("README.md", "read-me")
    return Path("source", f"{name.removesuffix('.md')}.md")


def as_markdown(source: Path) -> str:
    title = f"{NOT_SEARCHED}# {source.relative_to(ROOT)}\n\n"
    if source.is_dir():
        names = subprocess.run(["git", "ls-files"], cwd=source, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
        return title + "".join(f"* [`{name}`]({name})\n" if len(names) <= MAX_LINKED_FILES else f"* `{name}`\n" for name in names)
    text = source.read_text(errors="replace")
    if source.suffix == ".md":
        return text
    if "\0" in text:
        return f"{title}This is a binary file.\n"
    return f"{title}``````{source.suffix.removeprefix('.')}\n{text.rstrip()}\n``````\n"


def copy_page(source: Path, pages: Path) -> set[Path]:
    """Writes one page, and returns the files and folders that it links to."""
    linked = set()

    def redirect(link: re.Match[str]) -> str:
        if not link["path"]:
            return link[0]
        target = Path(os.path.normpath((source if source.is_dir() else source.parent) / link["path"]))
        if not target.exists() or not target.is_relative_to(ROOT):
            # Zensical reports it.
            return link[0]
        linked.add(target)
        return f"]({os.path.relpath(place(target), place(source).parent)}{link['anchor'] or ''})"

    text = as_markdown(source)
    if source.is_dir() or source.suffix == ".md":
        text = outside_fences(text, lambda part: from_github(LINK.sub(redirect, part)))
    (pages / place(source)).parent.mkdir(parents=True, exist_ok=True)
    (pages / place(source)).write_text(text)
    return linked


def copy_pages(pages: Path) -> None:
    shutil.copytree(DOCS, pages)
    shutil.copy(HERE / "manual.css", pages)
    pending = set(DOCS.rglob("*.md"))
    seen = set(DOCS.rglob("*.*"))
    while pending:
        new = copy_page(pending.pop(), pages) - seen
        seen |= new
        pending |= new


def navigation() -> str:
    if unknown := {page.relative_to(DOCS).parts[0] for page in DOCS.rglob("*.md")} - {"README.md", *SECTIONS}:
        sys.exit(f"manual: SECTIONS in {__file__} lacks {', '.join(sorted(unknown))}")
    home = (DOCS / "README.md").read_text()

    def position(page: str) -> tuple[bool, int, str]:
        # The last link counts, because the introduction mentions some pages before the tables list them.
        return not page.endswith("/README.md"), home.rfind(f"]({page})") % (len(home) + 1), page

    entries = ['{ Home = "README.md" }']
    for folder, title in SECTIONS.items():
        pages = sorted((str(page.relative_to(DOCS)) for page in (DOCS / folder).rglob("*.md")), key=position)
        entries.append(f'{{ "{title}" = {json.dumps(pages)} }}')
    return f"nav = [{', '.join(entries)}]\n"


def build(site: Path) -> int:
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        copy_pages(work / "docs")
        settings = (HERE / "zensical.toml").read_text()
        (work / "zensical.toml").write_text(settings.replace("[project]\n", f"[project]\n{navigation()}"))
        status = subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=work, check=False).returncode
        # After a broken link, the site is still complete.
        if (work / "site/index.html").exists():
            shutil.rmtree(site, ignore_errors=True)
            shutil.copytree(work / "site", site)
            print(f"To read the manual, run: python3 -m http.server --bind 127.0.0.1 --directory {site}")
    if outside := {url for page in site.rglob("*.html") for url in OUTSIDE_RESOURCE.findall(page.read_text())}:
        sys.exit(f"manual: pages load from other hosts: {', '.join(sorted(outside))}")
    return status


if __name__ == "__main__":
    sys.exit(build(Path(sys.argv[1], "manual")) if len(sys.argv) == 2 else __doc__)
