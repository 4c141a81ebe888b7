"""A matplotlib figure that keeps the print style after it is returned. This imports matplotlib.

matplotlib reads the type of fonts only when it writes a file, and its default is Type 3, which
publishers refuse. Changing that for the process could spoil a PDF that the user has open.
"""

from contextlib import ExitStack
from io import BytesIO
from pathlib import Path
from typing import Any

from matplotlib import rcParams, style
from matplotlib.backend_bases import RendererBase
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.backends.backend_mixed import MixedModeRenderer
from matplotlib.backends.backend_pdf import PdfPages
from matplotlib.figure import Figure
from matplotlib.patheffects import Normal
from matplotlib.text import Text

STYLE = Path(__file__).with_name("print.mplstyle")
TRUETYPE = 42
NOTEBOOK_DPI = 150


def new_figure(width_in: float, height_in: float) -> Any:
    """Return an empty figure, with a canvas that can measure text."""
    figure = PrintFigure(figsize=(width_in, height_in), layout="constrained")
    FigureCanvasAgg(figure)
    return figure


class PrintFigure(Figure):
    """A figure whose files have TrueType fonts or outlines, and which a notebook displays."""

    def savefig(self, fname: Any, **options: Any) -> None:
        """Save the figure in the print style."""
        # The pages of a PDF share their fonts, which are written later, with the user's setting.
        kept = {"pdf.fonttype": rcParams["pdf.fonttype"]} if isinstance(fname, PdfPages) else {}
        with style.context([STYLE, kept]):
            super().savefig(fname, **options)

    def draw(self, renderer: RendererBase) -> None:
        """Draw the figure, with text as outlines if a vector file could get Type 3 fonts."""
        has_truetype = rcParams["pdf.fonttype"] == rcParams["ps.fonttype"] == TRUETYPE
        with ExitStack() as restore:
            if isinstance(renderer, MixedModeRenderer) and not has_truetype:
                for text in self.findobj(Text):
                    restore.callback(text.set_path_effects, text.get_path_effects())
                    text.set_path_effects(text.get_path_effects() or [Normal()])
            super().draw(renderer)

    def _repr_png_(self) -> bytes:
        """Return the image for IPython, which otherwise draws figures only after using pyplot."""
        image = BytesIO()
        self.savefig(image, format="png", dpi=NOTEBOOK_DPI)
        return image.getvalue()
