"""Dispatch for the prompt: parses a line, runs its command, and completes partial lines."""

import click
from click.shell_completion import CompletionItem, ShellComplete

import gossipbook as gb
from gossipbook.cli.common.output import Answer
from gossipbook.cli.prompt.arguments import as_options, bare
from gossipbook.cli.prompt.commands import ALIASES, prompt
from gossipbook.cli.prompt.state import SessionState


class Session(SessionState):
    """One user at one peer. One command is carried out at a time."""

    async def answer(self, line: str) -> Answer:
        """Carry out one line. The answer to an empty line or a remark (#) is empty.

        Raises UsageError for a wrong line, the errors of ``Peer.submit``, and click's Exit if the
        user wants to leave. Cancelling does not take back a submit that was taken.
        """
        words = as_options(line.split())
        if not words or words[0].startswith("#"):
            return Answer([], {})
        self.verb = ALIASES.get(words[0].lower(), words[0].lower())
        try:
            for word in words:
                if word.startswith("--") and words.count(word) > 1:
                    raise click.UsageError(f"{word} is there twice.")
            with prompt.make_context(None, words, obj=self) as context:
                answering = prompt.invoke(context)
            lines, fields = await answering
        except click.UsageError as error:
            more = f"help {self.verb}" if error.ctx and error.ctx.parent else "help"
            what = bare(error.format_message())[:300].rstrip(".")
            raise gb.UsageError(f"{what}; `{more}` says more") from None
        return Answer(lines, {"command": self.verb, **fields})

    def complete(self, text: str) -> tuple[str, list[CompletionItem]]:
        """The word that is being typed, and its completions."""
        words = text.split()
        *before, typed = as_options(words if text and not text[-1].isspace() else [*words, ""])
        completer = ShellComplete(prompt, {"obj": self}, "", "")
        return typed, completer.get_completions(before, typed.lower())

    def summary(self) -> str:
        """Links, entries and the current market's best prices, in a few words."""
        peer, links = self.peer, len(self.peer.peers())
        bid, ask = [price or "-" for price in self.best_prices(self.market)]
        linked = f"{links} link{'s' * (links != 1)}{' (catching up)' * (not peer.caught_up)}"
        return f"{linked} | {peer.entry_count:,} entries | {self.market} {bid} / {ask}"
