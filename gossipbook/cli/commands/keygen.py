"""`gossipbook keygen`: creates a key file, or prints the peer id of one."""

import click

import gossipbook as gb


@click.command()
@click.argument("file", type=click.Path(dir_okay=False))
@click.option("--show", is_flag=True, help="Print the peer id of the existing key in FILE.")
def keygen(file: str, show: bool) -> None:
    """Generate a key and save it in FILE, readable only by you. Never overwrites a file.

    Anyone who has the file can sign as this peer. Prints the peer id, by which a network identifies
    its members. FILE.networks shows that the key is new; without it, the first start waits for
    peers that may know the key.
    """
    if show:
        keypair = gb.Keypair.load(file)
    else:
        keypair = gb.Keypair.generate()
        keypair.save(file)
        try:
            gb.Keypair.load(file)
        except gb.UsageError as error:  # the drive ignores permissions
            click.echo(f"warning: {error}", err=True)
    click.echo(keypair.peer_id.hex())
