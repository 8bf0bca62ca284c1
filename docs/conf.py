"""The configuration of the site that `make docs` builds.

The pages are plain Markdown, so that they read well in the repository. What only Sphinx understands is added here
while they are read: the navigation, and the reference from the docstrings.
"""

import builtins
import dataclasses
import inspect
import re
from pathlib import Path

from sphinx.addnodes import pending_xref
from sphinx.pycode import ModuleAnalyzer

import ringhold
from ringhold import testing
from ringhold.api import bulk, client

DOCS = Path(__file__).parent
PUBLIC_NAMES = [name for name in client.__all__ if name in dir(ringhold)]
"""Without the deprecated names, which `__getattr__` provides."""
CALLED_BY_RINGHOLD = {"with_endpoint", "with_key", "checked", "handle_signal", "required_columns", "storing"}
"""Members without an underscore that only other modules of the client and of `bulk` use."""

project = "Ringhold"
release = ringhold.__version__
extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_heading_anchors = 4
default_role = "code"
smartquotes = False  # they would turn the two hyphens of a flag into a dash

autodoc_preserve_defaults = True
add_module_names = False
python_use_unqualified_type_names = True
maximum_signature_line_length = 80
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"Ringhold {release}"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_search_scorer = str(DOCS / "search.js")
html_copy_source = False
html_show_copyright = False


def navigation(index):
    """One group of the sidebar for each section of index.md, with the pages that it lists."""
    groups = []
    for part in index.split("\n## ")[1:]:
        links = re.findall(r"^\* \[(.+?)\]\((.+?)\.md\)", part, re.MULTILINE)
        entries = "".join(f"{title} <{page}>\n" for title, page in links)
        groups.append(f"\n```{{toctree}}\n:hidden:\n:caption: {part.splitlines()[0]}\n\n{entries}```\n")
    return "".join(groups)


def own_classes(kind):
    """A class and those of its bases that Ringhold defines, bases first."""
    return [base for base in reversed(kind.__mro__) if base.__module__.startswith("ringhold.")]


def member_directives(kind):
    """The members for programs, in the order of the source. Those of a public base stand with that base."""
    shown = [base for base in own_classes(kind) if base is kind or base.__name__ not in PUBLIC_NAMES]
    for name in dict.fromkeys(name for base in shown for name in (*inspect.get_annotations(base), *vars(base))):
        member = getattr(kind, name, None)
        if name.startswith("_") or name in CALLED_BY_RINGHOLD or name in getattr(kind, "_old_members", ()):
            continue
        is_method = inspect.isfunction(member) or inspect.ismethod(member)
        form = "automethod" if is_method else "autoproperty" if isinstance(member, property) else "autoattribute"
        yield f"\n   .. {form}:: {name}\n"


def directive(name, public):
    if inspect.isfunction(public):
        return f".. autofunction:: {name}\n"
    if not isinstance(public, type):
        alias = re.sub(r"[\w.]+\.", "", str(public))
        return f".. py:type:: {name}\n   :canonical: {alias}\n"
    if name.startswith("Async"):
        return f".. autoclass:: {name}\n\n   The members are those of :py:class:`{name.removeprefix('Async')}`.\n"
    is_error = issubclass(public, Exception)
    bases = "   :show-inheritance:\n" if is_error or public.__base__.__name__ in PUBLIC_NAMES else ""
    return f".. {'autoexception' if is_error else 'autoclass'}:: {name}\n{bases}{''.join(member_directives(public))}"


def section(title, module, names):
    directives = "\n".join(directive(name, getattr(module, name)) for name in names)
    return f"\n## {title}\n\n```{{eval-rst}}\n.. currentmodule:: {module.__name__}\n\n{directives}```\n"


def python_reference():
    """All public names of `ringhold`, `ringhold.api.bulk` and `ringhold.testing`."""
    clients = ["Client", "Admin"]
    twins = [name for name in PUBLIC_NAMES if name.startswith("Async")]
    errors = [name for name in PUBLIC_NAMES if getattr(ringhold, name).__module__ == "ringhold.api.errors"]
    others = [name for name in PUBLIC_NAMES if name not in {*clients, *twins, *errors}]
    return (
        section("Client and Admin", ringhold, clients)
        + section("Other classes and functions", ringhold, others)
        + section("Classes for asyncio", ringhold, twins)
        + section("Errors", ringhold, errors)
        + section("ringhold.api.bulk", bulk, bulk.__all__)
        + section("ringhold.testing", testing, testing.__all__)
    )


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


def hide_constructor(_app, kind, name, documented, _options, signature, _result):
    """Programs create clients and values. Other objects, such as locks, come from the methods of a client."""
    is_created = (
        dataclasses.is_dataclass(documented)
        or name.endswith(("Client", "ImportStop"))
        or hasattr(documented, "_fields")
    )
    return ("", None) if signature and kind in {"class", "exception"} and not is_created else None


def drop_overloads(_app):
    """The overloads of a method hide most parameters in `**options`; its implementation names them all."""
    for kind in (ringhold.Client, ringhold.View, ringhold.Collection):
        analyzer = ModuleAnalyzer.for_module(kind.__module__)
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
