import click

from uring.cli import manual
from uring.cli.exit_codes import FAILED, NOT_FOUND, Stop


@click.command()
@click.argument("words", metavar="[PAGE]", nargs=-1)
def docs(words: tuple[str, ...]) -> None:
    """Print a page of the manual as Markdown, or list the pages.

    PAGE is a page's name, or its path as a message cites it.  Add an anchor or a heading to print
    only that section.

    \b
    Examples:
      uring docs backups | less
      uring docs docs/operations/backups.md#undoing-a-restore
    """
    pages = manual.pages()
    if not pages:
        raise Stop(FAILED, "this installation was built without the docs folder; reinstall uring")
    if words:
        try:
            text = manual.read(" ".join(words))
        except LookupError as problem:
            raise Stop(NOT_FOUND, str(problem)) from None
    else:
        width = max(map(len, pages))
        text = "\n".join(f"{name:{width}}  {manual.title_of(path)}" for name, path in pages.items())
    click.echo(text.rstrip().encode())  # The locale's encoding may lack some of the characters.
