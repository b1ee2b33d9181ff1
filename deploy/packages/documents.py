#!/usr/bin/env python3
"""Copies the manual into a package, together with every file that its pages link to.

    documents.py DIRECTORY

build.sh calls this. The files keep their relative paths, so the links work in an installed package.
"""

import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The target of `[text](target#anchor)`, `[name]: target` or `src="target"`.
LINK = re.compile(r'(?:\]\(|^\[[^\]]+\]: |src=")([^\s)#"]+)', re.MULTILINE)

pending = [ROOT / name for name in ["README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE"]]
pending += [file for file in (ROOT / "docs").rglob("*") if file.is_file() and file.suffix != ".pyc"]
copied = set()
while pending:
    file = pending.pop()
    if file in copied:
        continue
    copied.add(file)

    copy = Path(sys.argv[1]) / file.relative_to(ROOT)
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(file, copy)

    if file.suffix == ".md":
        targets = [(file.parent / link).resolve() for link in LINK.findall(file.read_text(encoding="utf-8"))]
        pending += [target for target in targets if target.is_file() and target.is_relative_to(ROOT)]
