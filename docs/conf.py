"""The configuration of the site that `make docs` builds.

The pages are plain Markdown, so that they read well in the repository. What only Sphinx understands is added here
while they are read: the navigation, and the reference from the docstrings.
"""

import builtins
import dataclasses
import re
from pathlib import Path

from sphinx.addnodes import pending_xref
from sphinx.pycode import ModuleAnalyzer

import ringhold

DOCS = Path(__file__).parent

project = "Ringhold"
release = ringhold.__version__
extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_heading_anchors = 4
default_role = "code"
smartquotes = False  # they would turn the two hyphens of a flag into a dash

autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
add_module_names = False
python_use_unqualified_type_names = True
maximum_signature_line_length = 80
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"Ringhold {release}"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False


def navigation(index):
    """One group of the sidebar for each section of index.md, with the pages that it lists."""
    groups = []
    for section in index.split("\n## ")[1:]:
        links = re.findall(r"^\* \[(.+?)\]\((.+?)\.md\)", section, re.MULTILINE)
        entries = "".join(f"{title} <{page}>\n" for title, page in links)
        groups.append(f"\n```{{toctree}}\n:hidden:\n:caption: {section.splitlines()[0]}\n\n{entries}```\n")
    return "".join(groups)


def section_of(name):
    public = getattr(ringhold, name)
    if isinstance(public, type) and issubclass(public, Exception):
        return "Exceptions"
    if name.startswith("Async"):
        return "Classes for asyncio"
    return "Client" if name == "Client" else "Classes and functions"


def directive(module, name):
    public = getattr(module, name)
    if not isinstance(public, type):
        kind = "autofunction" if callable(public) and public.__module__.startswith("ringhold") else "py:data"
        return f".. {kind}:: {name}\n"
    if name.startswith("Async"):  # the same members as its blocking twin
        return f".. autoclass:: {name}\n\n   The members are those of :py:class:`{name.removeprefix('Async')}`.\n"
    if issubclass(public, Exception):
        return f".. autoexception:: {name}\n   :members:\n   :show-inheritance:\n"
    return f".. autoclass:: {name}\n   :members:\n   :undoc-members:\n"


def python_reference():
    """All public names of `ringhold`."""
    sections = []
    for title in ("Client", "Classes and functions", "Classes for asyncio", "Exceptions"):
        directives = "\n".join(directive(ringhold, name) for name in ringhold.__all__ if section_of(name) == title)
        sections.append(f"\n## {title}\n\n```{{eval-rst}}\n.. currentmodule:: ringhold\n\n{directives}```\n")
    return "".join(sections)


def extend_page(_app, page, source):
    if page == "index":
        source[0] += navigation(source[0])
    elif page == "reference/python":
        source[0] += python_reference()


def link_pages(_app, _kind, _name, _object, _options, lines):
    """Turns the path of a page in a docstring into a link."""

    def link(path):
        return f":doc:`/{path[1]}`" if (DOCS / f"{path[1]}.md").exists() else path[0]

    lines[:] = [re.sub(r"\bdocs/([\w/-]+)\.md(#[\w-]+)?", link, line) for line in lines]


def hide_constructor(_app, kind, name, documented, *_):
    """Programs create clients and values. Other objects, such as locks, come from the methods of a client."""
    is_created = dataclasses.is_dataclass(documented) or name.endswith("Client") or hasattr(documented, "_fields")
    return ("", None) if kind in {"class", "exception"} and not is_created else None


def drop_overloads(_app):
    """The overloads of a method hide most parameters in `**options`; its implementation names them all."""
    for client in (ringhold.Client, ringhold.View):
        analyzer = ModuleAnalyzer.for_module(client.__module__)
        analyzer.analyze()
        analyzer.overloads.clear()


def keep_builtins(_app, doctree):
    """Sphinx would take the type `bytes` in a signature for one of the attributes that have this name."""
    for reference in doctree.findall(pending_xref):
        if reference.get("refdomain") == "py" and hasattr(builtins, reference["reftarget"]):
            reference.attributes.pop("refspecific", None)
            reference["py:class"] = None


def setup(app):
    app.connect("builder-inited", drop_overloads)
    app.connect("source-read", extend_page)
    app.connect("autodoc-process-docstring", link_pages)
    app.connect("autodoc-process-signature", hide_constructor)
    app.connect("doctree-read", keep_builtins)
