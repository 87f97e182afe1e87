// A small map of a graph that does not fit its frame. It shows the visible part and the stages that stand out, and a
// click moves there.
import { html } from '../../vendor/preact.js';

const WIDTH_MAX = 160;
const HEIGHT_MAX = 110;
/** A long chain is stretched, so that its map is no mere line. */
const SIDE_MIN = 40;

/**
 * @param {{layout: import('./layout.js').Layout, parts: import('./parts.js').Part[], view: import('./viewport.js').View,
 *   frame: import('./viewport.js').Size, onPoint: (point: import('./layout.js').Point) => void}} props
 */
export function Minimap({ layout, parts, view, frame, onPoint }) {
  const scale = Math.min(WIDTH_MAX / layout.width, HEIGHT_MAX / layout.height);
  const width = Math.max(layout.width * scale, SIDE_MIN);
  const height = Math.max(layout.height * scale, SIDE_MIN);
  const [across, down] = [width / layout.width, height / layout.height];
  /** @param {import('./layout.js').Box} box */
  function outline(box) {
    const [w, h] = [Math.max(box.width * across, 1), Math.max(box.height * down, 1)];
    return `M${box.x * across - w / 2} ${box.y * down - h / 2}h${w}v${h}h${-w}z`;
  }
  /** @param {PointerEvent & {currentTarget: SVGSVGElement}} event */
  function point({ buttons, clientX, clientY, currentTarget }) {
    const corner = currentTarget.getBoundingClientRect();
    if (buttons === 1) onPoint({ x: (clientX - corner.left) / across, y: (clientY - corner.top) / down });
  }
  const visible = {
    x: (frame.width / 2 - view.x) / view.scale,
    y: (frame.height / 2 - view.y) / view.scale,
    width: frame.width / view.scale,
    height: frame.height / view.scale,
  };
  const marks = parts.map(
    ({ id, holdup }) =>
      holdup &&
      html`<circle class="tone-${holdup.tone}" cx=${layout.boxes[id].x * across} cy=${layout.boxes[id].y * down} r="3" />`,
  );
  return html`<div class="minimap" aria-hidden="true">
    <svg width=${width} height=${height} onPointerDown=${point} onPointerMove=${point}>
      <path class="minimap-nodes" d=${layout.boxes.map(outline).join('')} />
      <path class="minimap-view" d=${outline(visible)} />
      ${marks}
    </svg>
  </div>`;
}
