"""Finds the command lines of `ringhold` in Markdown, and checks them against the real parser without running them."""

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from ringhold.api.cli.command_line import CommandLineError
from ringhold.node.cli import root

FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
INLINE = re.compile(r"(?<!`)(`+)(?!`)((?:(?!\n\n).)+?)(?<!`)\1(?!`)", re.DOTALL)
HERE_DOCUMENT = re.compile(r"<<-? *['\"]?(\w+)['\"]?([^\n]*)\n.*?^ *\1$", re.DOTALL | re.MULTILINE)
SUBSTITUTION = re.compile(r"[$<]\(([^()]*)\)")
TOKEN = re.compile(
    r"""\#[^\n]* | (?P<redirection>\d?[<>]+&?) | (?P<end>[\n|&;()])
        | (?P<word>(?:'[^']*' | "(?:\\.|[^"\\])*" | \\. | [^\s|&;()<>'"\\])+)""",
    re.VERBOSE,
)
BEFORE_A_COMMAND = re.compile(r"\w+=.*|--|-m|[!{$]|do|else|env|exec|if|nohup|sudo|then|time|until|watch|while|xargs")
PROGRAM = re.compile(r"(.*bin/)?ringhold")
PLACEHOLDER = re.compile(r"[A-Z_]+|.*(…|\.\.\.|\$).*")


class CommandLine(NamedTuple):
    arguments: list[str]
    is_whole: bool
    """False in running text, which may name a command without what it requires."""


def command_lines(markdown: str) -> Iterator[CommandLine]:
    for language, block in FENCED.findall(markdown):
        script = HERE_DOCUMENT.sub(r"\2", block).replace("\\\n", " ")
        if language == "console":
            script = "\n".join(re.findall(r"^ *\$ ((?:.*(?:\||&&) *\n)*.*)", script, re.MULTILINE))
        if language in {"", "bash", "console", "sh", "shell"}:
            yield from (CommandLine(arguments, True) for arguments in calls_in(script))
    for _, code in INLINE.findall(FENCED.sub("", markdown)):
        script = re.sub(r"[\[\]]|<(?=\w+>)|(?<=\w)>", "", code.replace("\n", " ").replace("\\|", "|"))
        yield from (CommandLine(arguments, False) for arguments in calls_in(script))


def calls_in(script: str) -> Iterator[list[str]]:
    """The arguments of each call of `ringhold` in shell code, without redirections."""
    script = "\n".join([SUBSTITUTION.sub("$OUTPUT", script), *SUBSTITUTION.findall(script), ""])
    words: list[str] = []
    is_redirected = False
    for token in TOKEN.finditer(script):
        if token.lastgroup == "word" and not is_redirected:
            words += shlex.split(token.group())
        elif token.lastgroup == "end":
            for at, word in enumerate(words):
                if PROGRAM.fullmatch(word) and (at == 0 or BEFORE_A_COMMAND.fullmatch(words[at - 1])):
                    yield words[at + 1 :]
                    break
            words = []
        is_redirected = token.lastgroup == "redirection"


def problem_of(line: CommandLine) -> str | None:
    """Why `ringhold` would refuse the command line; None if it would not."""
    problem = unknown_name(root.PROGRAM.parser_for(None), line.arguments)
    is_literal = not any(
        PLACEHOLDER.fullmatch(word) or word in {"-h", "--help", "--version"} for word in line.arguments
    )
    if problem or not line.is_whole or not is_literal:
        return problem
    name, command, rest, context = "ringhold", root.PROGRAM.parser_for(None), line.arguments, None
    try:
        while hasattr(command, "commands"):
            context = command.make_context(name, list(rest), context)
            if not (at := [at for at, word in enumerate(rest) if word in command.commands]):
                return None
            name, command, rest = command.resolve_command(context, rest[at[0] :])
        command.make_context(name, list(rest), context)
    except CommandLineError as error:
        return error.format_message()
    return None


def unknown_name(command: Any, words: Sequence[str]) -> str | None:
    """The first subcommand, option or argument that does not exist. What is missing is no error."""
    parameters = command.get_params(command.context_class(command, help_option_names=["-h", "--help"]))
    arguments = [each.nargs for each in parameters if each.param_type_name == "argument"]
    options = {name: each for each in parameters for name in (*each.opts, *each.secondary_opts)}
    positional, rest = [], list(words)
    while rest:
        word = rest.pop(0)
        if word == "--":
            positional, rest = positional + rest, []
        elif re.match(r"-[^0-9]", word):
            name, has_value, _ = word.partition("=")
            if name not in options:
                return f"no option {name}"
            del rest[: 0 if options[name].is_flag else options[name].nargs - len(has_value)]
        elif not hasattr(command, "commands"):
            positional.append(word)
        elif word in command.commands:
            return unknown_name(command.commands[word], rest)
        else:
            return None if PLACEHOLDER.fullmatch(word) else f"no command {word}"
    extra = [] if -1 in arguments else [word for word in positional[sum(arguments) :] if word not in {"…", "..."}]
    return f"no argument for {extra[0]}" if extra else None
