// Draws the edges of the graph, with their rates. A stage counts its records in all, so several edges on one side of
// it share one label, at the place where they meet.
import { rate } from '../../lib/format.js';
import { html } from '../../vendor/preact.js';
import { Tag } from './nodes.js';

/** @typedef {import('./parts.js').Part} Part */

/** With more moving edges, the browser would be busy drawing. */
const MOVING_MAX = 48;
/** The distance of a shared label from its stage. */
const SHARED_LABEL = 24;

/** @param {number | null} value */
const speedOf = (value) => (!value ? '' : value < 2 ? 'slow' : value < 500 ? 'steady' : 'fast');

/** @param {{graph: Api<'Graph'>, parts: Part[], layout: import('./layout.js').Layout}} props */
export function Edges({ graph, parts, layout }) {
  /** The edges of records on each side of each stage. @type {Map<string, number[]>} */
  const sides = new Map();
  const edges = graph.edges.map(({ from, to, kind }, at) => {
    const isInput = parts[to].kind !== 'topic';
    const { inputRate, outputRate, rejectedRate } = parts[isInput ? to : from];
    const side = kind === 'records' ? (isInput ? `in ${to}` : `out ${from}`) : `own ${at}`;
    const siblings = sides.get(side) ?? [];
    sides.set(side, siblings);
    siblings.push(at);
    const ofRecords = isInput ? inputRate : outputRate;
    const value = kind === 'records' ? ofRecords : kind === 'table' ? null : rejectedRate;
    // If a topic gets nothing, the shared rate is that of the other edges.
    const topic = parts[isInput ? from : to];
    const isIdle = () => siblings.length > 1 && topic.records_per_s === 0 && !(isInput && parts[to].lag > 0);
    return { ...layout.routes[at], kind, isInput, siblings, value, isIdle };
  });
  const mayMove = edges.filter((edge) => edge.value).length <= MOVING_MAX;

  const lines = edges.map(({ path, end, value, isIdle, kind }) => {
    const speed = isIdle() ? '' : speedOf(value);
    return html`<g class="edge ${kind} ${speed && 'flowing'}">
      <path class="edge-line" d=${path} />
      ${speed && html`<path class="edge-dots ${mayMove ? speed : ''}" d=${path} />`}
      <path class="edge-arrow" d="M-3-3.5 3.5 0-3 3.5z" transform="translate(${end.x} ${end.y}) rotate(${layout.isVertical ? 90 : 0})" />
    </g>`;
  });
  const labels = edges.map(({ kind, start, middle, end, isInput, siblings, value }, at) => {
    if (siblings[0] !== at || (value === null && kind !== 'table')) return null;
    let place = middle;
    if (siblings.length > 1) {
      const [{ x, y }, distance] = isInput ? [end, -SHARED_LABEL] : [start, SHARED_LABEL];
      place = layout.isVertical ? { x, y: y + distance * 0.7 } : { x: x + distance, y };
    }
    const text =
      kind === 'table' ? 'table' : rate(value && value < 100 ? Number(value.toPrecision(value < 1 ? 1 : 2)) : value);
    return html`<${Tag} class="rate ${kind} ${value ? 'flowing' : ''}" x=${place.x} y=${place.y} text=${text} />`;
  });
  return html`<g aria-hidden="true">${lines}${labels}</g>`;
}
