"""A bar chart of ratios, as SVG. It has its own background, so that it is readable on any page."""

from collections.abc import Sequence
from html import escape

from frame.tables import number

WIDTH = 760
BARS_LEFT = 340
BARS_WIDTH = 350
TOP = 72
ROW = 28
STYLE = """
text { font: 14px -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.card { fill: #ffffff; stroke: #d1d9e0 }
.strong { font-weight: 600 }
.note { font-size: 12px; fill: #59636e }
.faster { fill: #0969da }
.slower { fill: #bc4c00 }
line { stroke: #59636e; stroke-dasharray: 3 3 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .card { fill: #0d1117; stroke: #3d444d }
  .note { fill: #9198a1 }
  .faster { fill: #4493f8 }
  .slower { fill: #db6d28 }
  line { stroke: #9198a1 }
}
"""
TITLE = "Millstream's throughput, as a multiple of its peer's"


def chart(bars: Sequence[tuple[str, float]], note: str) -> str:
    scale = BARS_WIDTH / max([1, *(ratio for _, ratio in bars)])
    bottom = TOP + ROW * len(bars)
    height = bottom + 32
    level = f"{BARS_LEFT + scale:.1f}"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" role="img">',
        f"<title>{TITLE}</title>",
        f"<style>{STYLE}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
        f'<text class="strong" x="16" y="28">{TITLE}</text>',
        f'<text class="note" x="16" y="48">{escape(note)}</text>',
    ]
    for at, (label, ratio) in enumerate(bars):
        y = TOP + ROW * at
        after_bar = BARS_LEFT + max(ratio, 1) * scale + 8
        kind = "faster" if ratio >= 1 else "slower"
        parts += [
            f'<text x="{BARS_LEFT - 10}" y="{y + 14}" text-anchor="end">{escape(label)}</text>',
            f'<rect class="{kind}" x="{BARS_LEFT}" y="{y}" width="{ratio * scale:.1f}" height="18" rx="2"/>',
            f'<text class="strong" x="{after_bar:.1f}" y="{y + 14}">{number(ratio)} ×</text>',
        ]
    if bars:
        parts += [
            f'<line x1="{level}" y1="{TOP - 6}" x2="{level}" y2="{bottom}"/>',
            f'<text class="note" x="{level}" y="{bottom + 16}" text-anchor="middle">the peer: 1 ×</text>',
        ]
    return "\n".join([*parts, "</svg>\n"])
