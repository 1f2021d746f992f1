import click
from click.shell_completion import get_completion_class


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the tab completion script for a shell.

    \b
    bash: echo 'eval "$(uring completion bash)"' >> ~/.bashrc
    zsh:  echo 'eval "$(uring completion zsh)"' >> ~/.zshrc
    fish: uring completion fish > ~/.config/fish/completions/uring.fish
    """
    kind = get_completion_class(shell)
    assert kind is not None
    main = click.get_current_context().find_root().command
    click.echo(kind(main, {}, "uring", "_URING_COMPLETE").source())
