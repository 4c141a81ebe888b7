"""Regenerates hasty.svg and crash.svg, of guides/protocols.md: python docs/images/diagrams.py

It runs the guide's code, up to the block that saves the last diagram.
"""

import re
import subprocess
import sys
from pathlib import Path

PICTURE = Path(__file__).with_name("crash.svg")
GUIDE = Path(__file__).parents[1] / "guides" / "protocols.md"

if __name__ == "__main__":
    blocks = re.findall(r"^```python\n(.*?)^```$", GUIDE.read_text(), re.DOTALL | re.MULTILINE)
    (last,) = [number for number, block in enumerate(blocks) if PICTURE.name in block]
    program = "".join(blocks[: last + 1])
    subprocess.run([sys.executable, "-c", program], cwd=PICTURE.parent, check=True)
