// Places the nodes and edges of a graph. The result depends only on the graph's shape, so it stays while figures change.
import { Graph, layout } from '../../vendor/dagre.js';

/** @typedef {{x: number, y: number}} Point */
/** @typedef {Point & {width: number, height: number}} Box its centre and its size */
/** @typedef {{path: string, start: Point, middle: Point, end: Point}} Route */
/** @typedef {{boxes: Box[], routes: Route[], width: number, height: number, isVertical: boolean}} Layout */

const BALANCED_MAX = 30;
const CARD_HEIGHT = 104;
export const LINE_HEIGHT = 15;
const TOPIC_HEIGHT = 46;
export const TOPIC_TEXT_LEFT = 34;
/** The edges of tables and of dead letters meet a card this far from its middle. */
const SIDE_PORT = 24;
/** Leaves room for the head of an arrow. */
const ARROW = 5;

const context = document.createElement('canvas').getContext('2d');

/** @param {string} text @param {string} font weight and size */
export function widthOf(text, font) {
  if (!context) return 7 * text.length;
  context.font = `${font} ${getComputedStyle(document.body).fontFamily}`;
  return context.measureText(text).width;
}

/** @type {Map<string, string>} */
const fitted = new Map();

/** Cuts the middle out of a text that is too wide: names often differ at their ends. @param {string} text @param {string} font @param {number} width */
export function fit(text, font, width) {
  const key = `${font}/${width}/${text}`;
  let shown = fitted.get(key);
  if (shown !== undefined) return shown;
  shown = text;
  for (let kept = Math.min(text.length - 1, 48); kept > 2 && widthOf(shown, font) > width; kept--) {
    shown = `${text.slice(0, Math.floor(kept / 2))}…${text.slice(-Math.ceil(kept / 2))}`;
  }
  fitted.set(key, shown);
  return shown;
}

/** Returns the lines about a part's shuffle and state. @param {Api<'GraphNode'>} node */
export const planOf = ({ by, state_grows_with: things }) =>
  [by ? `Shuffled by ${by}` : '', things ? `State grows with ${things}` : ''].filter(Boolean);

/** @param {Api<'GraphNode'>} node @param {boolean} showsRate */
function sizeOf(node, showsRate) {
  const within = (/** @type {number} */ least, /** @type {number} */ margins) =>
    Math.ceil(Math.min(Math.max(widthOf(node.name, '600 13px') + margins, least), 220));
  if (node.kind === 'topic') {
    const records = node.records ? widthOf(`${node.records} · `, '11px') : 0;
    return { width: within((showsRate ? 156 : 120) + records, TOPIC_TEXT_LEFT + 14), height: TOPIC_HEIGHT };
  }
  const lines = planOf(node).map((line) => widthOf(line, '11px') + 24);
  const width = within(Math.max(node.kind === 'source' ? 156 : 176, ...lines), 74);
  return { width, height: CARD_HEIGHT + lines.length * LINE_HEIGHT };
}

/** @param {Api<'Graph'>} graph @param {{showsRate: boolean}[]} parts @param {boolean} isVertical @returns {Layout} */
export function layOut({ nodes, edges }, parts, isVertical) {
  const placed = new Graph({ multigraph: true });
  // In a large graph, a node lies beside its first successor. In the middle of all, it would have no neighbour in sight.
  const align = nodes.length > BALANCED_MAX ? 'UL' : undefined;
  placed.setGraph({
    align,
    rankdir: isVertical ? 'TB' : 'LR',
    ranksep: isVertical ? 64 : 88,
    nodesep: isVertical ? 14 : 40,
  });
  for (const node of nodes) placed.setNode(String(node.id), sizeOf(node, parts[node.id].showsRate));
  edges.forEach(({ from, to, kind }, at) => {
    // The main way of the records stays straight.
    placed.setEdge(String(from), String(to), { weight: kind === 'records' ? 4 : 1 }, String(at));
  });
  layout(placed);
  /** @type {Box[]} */
  const boxes = nodes.map((node) => placed.node(String(node.id)));
  // Routes are computed from left to right. A vertical graph is mirrored at its diagonal.
  const turn = (/** @type {Point} */ { x, y }) => (isVertical ? { x: y, y: x } : { x, y });
  const lengthOf = (/** @type {Box} */ box) => (isVertical ? box.height : box.width);
  /** The length of the longest node in each rank, by its position. @type {Map<number, number>} */
  const ranks = new Map();
  for (const box of boxes) ranks.set(turn(box).x, Math.max(ranks.get(turn(box).x) ?? 0, lengthOf(box)));
  const halfRank = (/** @type {Point} */ point) => (ranks.get(point.x) ?? 0) / 2;

  const routes = edges.map(({ from, to, kind }, at) => {
    const [source, target] = [turn(boxes[from]), turn(boxes[to])];
    const side = Math.sign(target.y - source.y || 1) * SIDE_PORT;
    const start = { x: source.x + lengthOf(boxes[from]) / 2, y: source.y + (kind === 'dead_letters' ? side : 0) };
    const end = { x: target.x - lengthOf(boxes[to]) / 2 - ARROW, y: target.y - (kind === 'table' ? side : 0) };
    /** @type {Point[]} */
    const points = placed.edge(String(from), String(to), String(at)).points.map(turn);
    const passed = points.slice(1, -1).filter((point) => ranks.has(point.x));
    // Pairs of points: the edge runs straight through each rank, and curves between two ranks.
    const runs = [
      [start, { x: source.x + halfRank(source), y: start.y }],
      ...passed.map((point) => [-1, 1].map((sign) => ({ x: point.x + sign * halfRank(point), y: point.y }))),
      [{ x: target.x - halfRank(target) - ARROW, y: end.y }, end],
    ];
    const middle = { x: (runs[0][1].x + runs[1][0].x) / 2, y: (runs[0][1].y + runs[1][0].y) / 2 };
    return { path: pathOf(runs, turn), start: turn(start), middle: turn(middle), end: turn(end) };
  });
  const { width = 0, height = 0 } = placed.graph();
  return { boxes, routes, width, height, isVertical };
}

/** @param {Point[][]} runs @param {(point: Point) => Point} turn */
function pathOf(runs, turn) {
  const text = (/** @type {Point} */ point) => `${turn(point).x.toFixed(1)} ${turn(point).y.toFixed(1)}`;
  const pieces = runs.map(([from, to], at) => {
    if (at === 0) return `M${text(from)}L${text(to)}`;
    const before = runs[at - 1][1];
    const x = (before.x + from.x) / 2;
    return `C${text({ x, y: before.y })} ${text({ x, y: from.y })} ${text(from)}L${text(to)}`;
  });
  return pieces.join('');
}
