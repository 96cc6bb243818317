"""Takes the package's version from git, so that pip sees each commit as a new version.

setuptools-scm would number a history without tags 0.1, which is below the installed 1.0.0rc1.
"""

import email
import pathlib
import shutil
import subprocess

import setuptools  # type: ignore[import]

UNTAGGED_RELEASE = "1.0.0rc1"  # The version of the last release that has no tag.


def git(*args: str) -> str:
    """Returns the output of git, or an empty string if git fails, as it does in a source archive."""
    if not shutil.which("git"):
        return ""
    return subprocess.run(["git", *args], capture_output=True, text=True, check=False).stdout.strip()


def version() -> str:
    """Returns the commit's tag, or a post-release of the latest tag with the commit's time and hash."""
    if (metadata := pathlib.Path("PKG-INFO")).exists():  # This is a source distribution.
        return str(email.message_from_string(metadata.read_text("utf-8"))["Version"])
    if git("rev-parse", "--show-prefix") != "dmutex/contrib/python/":  # The tags would be another project's.
        return f"{UNTAGGED_RELEASE}.post0"
    latest_tag = ("describe", "--tags", "--abbrev=0", "--match=v[0-9]*")
    if tag := git(*latest_tag, "--exact-match"):
        return tag
    commit = git("log", "-1", "--no-show-signature", "--format=%ct+g%h")
    return f"{git(*latest_tag) or UNTAGGED_RELEASE}.post{commit}"


setuptools.setup(version=version())
