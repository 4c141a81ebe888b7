"""Names the files that PyInstaller cannot find by reading import statements."""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

# The stubs, which list the public names, and the trading page.
datas = collect_data_files("gossipbook")

# We import most of our modules on first use, and so does attrs, which trio needs.
hiddenimports = [
    *collect_submodules("gossipbook", filter=lambda name: "._pyinstaller" not in name),
    *collect_submodules("attr"),
    *collect_submodules("attrs"),
]
