"""The hexadecimal test vectors in docs/reference/wire.md, by name."""

import re
from pathlib import Path

PAGE = (Path(__file__).parents[3] / "docs/reference/wire.md").read_text()
BLOCKS = {
    name: bytes.fromhex(text)
    for name, text in re.findall(r"^```hex (\S+)\n([0-9a-f\n]+)\n```$", PAGE, re.MULTILINE)
}
