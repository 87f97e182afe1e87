// The drawing of a pipeline in its frame. Tab reaches one node, and the arrow keys move on from there.
import { Button } from '../../ui.js';
import { useWidth } from '../../ui/chart.js';
import { html, useEffect, useMemo, useState } from '../../vendor/preact.js';
import { Edges } from './edges.js';
import { layOut, planOf } from './layout.js';
import { Minimap } from './minimap.js';
import { PartNode, TopicNode } from './nodes.js';
import { MARGIN, READABLE, useViewport } from './viewport.js';

/** @typedef {import('./parts.js').Part} Part */
/** @typedef {import('./layout.js').Box} Box */

/**
 * @typedef {object} Props
 * @property {Api<'Graph'>} graph
 * @property {Part[]} parts
 * @property {number} [selected] the id of a node
 * @property {(part: Part, files: File[]) => void} onFiles
 */

/** In a narrower frame, records flow from top to bottom. */
const HORIZONTAL_MIN = 640;
const HEIGHT_MIN = 240;
const ZOOM_STEP = 1.25;

/** @type {Record<string, [x: number, y: number]>} */
const ARROWS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/**
 * Returns the id of the nearest node in a direction. Along the flow, it follows an edge.
 * @param {Api<'Graph'>} graph @param {import('./layout.js').Layout} layout @param {number} from
 * @param {[number, number]} direction
 */
function neighbour({ edges }, { boxes, isVertical }, from, [right, down]) {
  const along = isVertical ? down : right;
  const linked = edges.flatMap((edge) =>
    along > 0 && edge.from === from ? edge.to : along < 0 && edge.to === from ? edge.from : [],
  );
  const distances = boxes.map((box, id) => {
    if (linked.length > 0 && !linked.includes(id)) return Infinity;
    const [x, y] = [box.x - boxes[from].x, box.y - boxes[from].y];
    const ahead = x * right + y * down;
    return ahead > 1 ? ahead + 2 * Math.abs(x * down + y * right) : Infinity;
  });
  const least = Math.min(...distances);
  return least === Infinity ? from : distances.indexOf(least);
}

/** @param {Props} props */
export function Canvas(props) {
  const [element, width] = useWidth();
  const isVertical = width < HORIZONTAL_MIN;
  const { nodes, edges } = props.graph;
  const shape = JSON.stringify([isVertical, nodes.map((of) => [of.kind, of.name, of.records, planOf(of)]), edges]);
  const layout = useMemo(() => width > 0 && layOut(props.graph, props.parts, isVertical), [shape, width > 0]);
  return html`<div class="card graph" ref=${element}>
    ${layout && html`<${Drawing} key=${shape} layout=${layout} width=${width} ...${props} />`}
  </div>`;
}

/** @param {Props & {layout: import('./layout.js').Layout, width: number}} props */
function Drawing({ graph, parts, selected, onFiles, layout, width }) {
  const { boxes, isVertical } = layout;
  const [first] = useState(() => {
    const worst = parts.reduce((worst, part) => ((part.holdup?.rank ?? 0) > (worst.holdup?.rank ?? 0) ? part : worst));
    const axis = isVertical ? 'y' : 'x';
    const entry = boxes.reduce((entry, box, id) => (box[axis] < boxes[entry][axis] ? id : entry), 0);
    return selected ?? (worst.holdup ? worst.id : entry);
  });
  const [current, setCurrent] = useState(first);
  const scale = Math.min((width - 2 * MARGIN) / layout.width, 1);
  const wanted = layout.height * (scale < READABLE ? 0.85 : scale) + 2 * MARGIN + 64;
  const height = Math.round(
    Math.max(Math.min(wanted, isVertical ? innerHeight - 180 : innerHeight * 0.62), HEIGHT_MIN),
  );
  const { view, isWhole, handlers, zoom, reveal, centre, fitAll } = useViewport(
    layout,
    { width, height },
    boxes[first],
  );
  useEffect(() => void (selected !== undefined && reveal(boxes[selected])), [selected]);

  /** @param {KeyboardEvent & {currentTarget: Element}} event */
  function onKeyDown(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key in ARROWS) {
      const next = event.currentTarget.querySelector(
        `[data-node="${neighbour(graph, layout, current, ARROWS[event.key])}"]`,
      );
      if (next instanceof SVGElement) next.focus({ preventScroll: true });
    } else if (event.key === '+' || event.key === '=') zoom(ZOOM_STEP);
    else if (event.key === '-') zoom(1 / ZOOM_STEP);
    else if (event.key === '0') fitAll();
    else return;
    event.preventDefault();
  }

  // The graph is not drawn again while it is only moved.
  const content = useMemo(() => {
    const nodes = parts.map((part) => {
      const link = { 'data-node': part.id, tabindex: part.id === current ? 0 : -1, draggable: false };
      const shared = { part, box: boxes[part.id], link };
      if (part.kind === 'topic') return html`<${TopicNode} ...${shared} />`;
      const own = { pipeline: graph.pipeline, isSelected: part.id === selected };
      return html`<${PartNode} onFiles=${(/** @type {File[]} */ files) => onFiles(part, files)} ...${shared} ...${own} />`;
    });
    return html`<${Edges} ...${{ graph, parts, layout }} />${nodes}`;
  }, [parts, selected, current]);

  /** @param {FocusEvent & {target: Element}} event */
  function onFocus({ target }) {
    if (!target.hasAttribute('data-node')) return;
    const id = Number(target.getAttribute('data-node'));
    setCurrent(id);
    // A node that moved under the pointer would miss its click.
    if (target.matches(':focus-visible')) reveal(boxes[id]);
  }

  return html`<div onFocusIn=${onFocus}><svg
      class="graph-drawing ${isWhole ? 'whole' : ''}"
      width=${width}
      height=${height}
      role="group"
      aria-label="Graph of ${graph.pipeline}. The arrow keys move between its nodes."
      onKeyDown=${onKeyDown}
      onDragStart=${(/** @type {Event} */ event) => event.preventDefault()}
      ...${handlers}
    >
      <g transform="translate(${view.x.toFixed(1)} ${view.y.toFixed(1)}) scale(${view.scale.toFixed(4)})">${content}</g>
    </svg></div>
    ${!isWhole && html`<${Minimap} frame=${{ width, height }} onPoint=${centre} ...${{ layout, parts, view }} />`}
    <div class="graph-tools" role="group" aria-label="Zoom">
      <${Button} small kind="ghost" icon="minus" label="Zoom out" onClick=${() => zoom(1 / ZOOM_STEP)} />
      <${Button} small kind="ghost" icon="plus" label="Zoom in" onClick=${() => zoom(ZOOM_STEP)} />
      <${Button} small kind="ghost" icon="fit" label="Fit the graph" onClick=${() => fitAll()} />
    </div>`;
}
