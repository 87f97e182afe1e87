// Pans and zooms a drawing: by dragging, by pinching, and with Ctrl and the wheel. The wheel alone scrolls the page.
import { useRef, useState } from '../../vendor/preact.js';

/** @typedef {import('./layout.js').Point} Point */
/** @typedef {import('./layout.js').Box} Box */
/** @typedef {{width: number, height: number}} Size */
/** @typedef {Point & {scale: number}} View the place of the drawing's corner */

export const MARGIN = 16;
/** Below this scale, the texts are hard to read. */
export const READABLE = 0.62;
const SCALE_MAX = 2;
/** A pointer that moves less has clicked. */
const DRAG_MIN = 4;

/** @param {Size} drawing @param {Size} frame @returns {View} */
function fitting(drawing, frame) {
  const room = (/** @type {keyof Size} */ side) => (frame[side] - 2 * MARGIN) / drawing[side];
  const scale = Math.max(Math.min(room('width'), room('height'), 1), 0.001);
  return { x: (frame.width - drawing.width * scale) / 2, y: (frame.height - drawing.height * scale) / 2, scale };
}

/** Puts a point into the middle, without empty space beyond the drawing. @param {Point} point @param {number} scale @param {Size} drawing @param {Size} frame */
function around(point, scale, drawing, frame) {
  const place = (/** @type {number} */ at, /** @type {keyof Size} */ side) => {
    const spare = frame[side] - drawing[side] * scale;
    if (spare >= 2 * MARGIN) return spare / 2;
    return Math.min(Math.max(frame[side] / 2 - at * scale, spare - MARGIN), MARGIN);
  };
  return { x: place(point.x, 'width'), y: place(point.y, 'height'), scale };
}

/**
 * Until the user moves it, a drawing fits its frame. One that would be too small for that is shown around `first`.
 * @param {Size} drawing @param {Size} frame @param {Point} first
 */
export function useViewport(drawing, frame, first) {
  const [moved, setMoved] = useState(/** @type {View | null} */ (null));
  const pointers = useRef(/** @type {Map<number, Point>} */ (new Map()));
  const dragged = useRef(0);
  const whole = fitting(drawing, frame);
  const initial = whole.scale >= READABLE ? whole : around(first, 0.85, drawing, frame);
  const view = moved ?? initial;
  const change = (/** @type {(view: View) => View} */ how) => setMoved((old) => how(old ?? initial));

  /** @param {number} x @param {number} y */
  const pan = (x, y) => change((old) => ({ ...old, x: old.x + x, y: old.y + y }));

  /** @param {number} factor @param {Point} centre stays in its place */
  const zoom = (factor, centre = { x: frame.width / 2, y: frame.height / 2 }) =>
    change((old) => {
      const scale = Math.min(Math.max(old.scale * factor, Math.min(whole.scale, 0.3)), SCALE_MAX);
      const place = (/** @type {keyof Point} */ axis) =>
        centre[axis] - ((centre[axis] - old[axis]) * scale) / old.scale;
      return { x: place('x'), y: place('y'), scale };
    });

  /** Moves the drawing unless all of the box is visible and readable. @param {Box} box */
  function reveal(box) {
    const isInside = (/** @type {keyof Point} */ axis, /** @type {keyof Size} */ side) =>
      Math.abs(view[axis] + box[axis] * view.scale - frame[side] / 2) <= (frame[side] - box[side] * view.scale) / 2;
    if (isInside('x', 'width') && isInside('y', 'height') && view.scale >= READABLE) return;
    setMoved(around(box, Math.max(view.scale, 0.85), drawing, frame));
  }

  /** @param {MouseEvent} event */
  function placeOf({ clientX, clientY, currentTarget }) {
    const corner = /** @type {Element} */ (currentTarget).getBoundingClientRect();
    return { x: clientX - corner.left, y: clientY - corner.top };
  }

  /** @param {PointerEvent & {currentTarget: Element}} event */
  function onPointerMove(event) {
    const before = pointers.current.get(event.pointerId);
    if (!before) return;
    const now = placeOf(event);
    pointers.current.set(event.pointerId, now);
    dragged.current += Math.hypot(now.x - before.x, now.y - before.y);
    if (dragged.current < DRAG_MIN) return;
    event.currentTarget.setPointerCapture(event.pointerId);
    const other = [...pointers.current.values()].find((point) => point !== now);
    if (!other) return pan(now.x - before.x, now.y - before.y);
    const distance = (/** @type {Point} */ point) => Math.hypot(point.x - other.x, point.y - other.y) || 1;
    zoom(distance(now) / distance(before), other);
  }

  const release = (/** @type {PointerEvent} */ event) => pointers.current.delete(event.pointerId);
  const handlers = {
    onPointerMove,
    onPointerUp: release,
    onPointerCancel: release,
    onPointerLeave: release,
    onPointerDown: (/** @type {PointerEvent} */ event) => {
      if (pointers.current.size === 0) dragged.current = 0;
      if (event.button === 0) pointers.current.set(event.pointerId, placeOf(event));
    },
    onWheel: (/** @type {WheelEvent} */ event) => {
      const isZoom = event.ctrlKey || event.metaKey;
      if (!isZoom && Math.abs(event.deltaX) <= Math.abs(event.deltaY)) return;
      event.preventDefault();
      if (isZoom) zoom(2 ** (-Math.max(Math.min(event.deltaY, 40), -40) / 120), placeOf(event));
      else pan(-event.deltaX, 0);
    },
  };
  const fitAll = () => setMoved(whole === initial ? null : whole);
  const centre = (/** @type {Point} */ point) =>
    change((old) => around(point, Math.max(old.scale, READABLE), drawing, frame));
  return { view, isWhole: view === whole, handlers, zoom, reveal, centre, fitAll };
}
