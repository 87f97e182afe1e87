// Charts of values over time, drawn as SVG. A value that is null leaves a gap.
import { compact, time } from '../lib/format.js';
import { html, useLayoutEffect, useRef, useState } from '../vendor/preact.js';

/** @typedef {(number | null | undefined)[]} Values */
/** @typedef {{label: string, values: Values}} Series */

const MARGIN = { top: 8, right: 4, bottom: 22 };
const TIME_STEPS_S = [5, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 21_600, 86_400];

/**
 * Returns the paths of the line and of the area below it.
 * @param {Values} values @param {(at: number) => number} x @param {(value: number) => number} y
 */
function paths(values, x, y) {
  let line = '';
  let area = '';
  values.forEach((value, at) => {
    if (value == null) return;
    const left = x(at).toFixed(1);
    const point = `${left} ${y(value).toFixed(1)}`;
    const isFirst = values[at - 1] == null;
    line += isFirst ? `M${point}h0` : `L${point}`;
    area += `${isFirst ? `M${left} ${y(0)}` : ''}L${point}${values[at + 1] == null ? `V${y(0)}z` : ''}`;
  });
  return { line, area };
}

/** @param {Values} values */
const highest = (values) => values.reduce((/** @type {number} */ most, value) => Math.max(most, value ?? 0), 0);

/** Returns round values from 0 to at least `top`. @param {number} top @param {boolean} binary */
function valueTicks(top, binary) {
  const unit = binary ? 1024 ** Math.floor(Math.log2(Math.max(top, 1)) / 10) : 1;
  const least = Math.max(top / unit / 4, unit > 1 ? 0 : top > 0 && top < 1 ? 0.01 : 1);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = ([1, 2, 5].find((factor) => factor * power >= least) ?? 10) * power * unit;
  return Array.from({ length: Math.max(Math.ceil(top / step), 1) + 1 }, (_, at) => at * step);
}

/** Returns round times, at most `count`. @param {number} from @param {number} to @param {number} count */
function timeTicks(from, to, count) {
  const step = 1000 * (TIME_STEPS_S.find((seconds) => (to - from) / 1000 / seconds <= count) ?? Infinity);
  const ticks = [];
  for (let at = Math.ceil(from / step) * step; at <= to; at += step) ticks.push(at);
  return ticks.map((at) => ({ at, text: time(at, { seconds: step < 60_000 }) }));
}

/** Returns a reference for an element, and the element's width. */
export function useWidth() {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry.contentRect.width)));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return /** @type {const} */ ([element, width]);
}

/**
 * The legend shows the values under the pointer, and otherwise the newest. `binary` puts the grid on round numbers of
 * bytes. `max` is the least value of the upper edge.
 * @param {{label: string, times: number[], series: Series[], format?: (value: number | null | undefined) => string,
 *   height?: number, max?: number, binary?: boolean}} props
 */
export function TimeChart({ label, times, series, format = compact, height = 160, max = 0, binary = false }) {
  const [element, width] = useWidth();
  const [pointer, setPointer] = useState(/** @type {number | null} */ (null));
  const end = times.at(-1) ?? Date.now();
  const start = Math.min(times[0] ?? end, end - 60_000);
  const ticks = valueTicks(Math.max(max, ...series.map(({ values }) => highest(values))), binary);
  const left = 10 + 7.5 * Math.max(...ticks.map((tick) => format(tick).length));
  const bottom = height - MARGIN.bottom;
  const xOf = (/** @type {number} */ ms) => left + ((ms - start) / (end - start)) * (width - left - MARGIN.right);
  const x = (/** @type {number} */ at) => xOf(times[at]);
  const y = (/** @type {number} */ value) => bottom - (value / ticks[ticks.length - 1]) * (bottom - MARGIN.top);
  const distance = (/** @type {number} */ at) => Math.abs(x(at) - (pointer ?? width));
  const shown = times.reduce((best, _, at) => (distance(at) <= distance(best) ? at : best), 0);
  const isPointing = pointer !== null && times.length > 0;
  const colours = series.map((_, at) => `series-${at % 5}`);
  /** @param {PointerEvent & {currentTarget: Element}} event */
  const point = (event) => setPointer(event.clientX - event.currentTarget.getBoundingClientRect().left);

  const grid = ticks.map(
    (tick) => html`<path class="chart-grid" d="M${left} ${Math.round(y(tick)) + 0.5}H${width}" />
      <text x=${left - 8} y=${y(tick) + 4} text-anchor="end">${format(tick)}</text>`,
  );
  const axis = timeTicks(start, end, (width - left) / 80)
    .filter(({ at }) => xOf(at) < width - 24)
    .map(({ at, text }) => html`<text x=${xOf(at)} y=${height - 4} text-anchor="middle">${text}</text>`);
  const curves = series.map(({ values }, at) => {
    const { line, area } = paths(
      values.map((value, at) => (times[at] >= start ? value : null)),
      x,
      y,
    );
    const value = values[shown];
    return html`<g class=${colours[at]}>
      ${series.length <= 2 && html`<path class="chart-area" d=${area} />`}<path class="chart-line" d=${line} />
      ${isPointing && value != null && html`<circle cx=${x(shown)} cy=${y(value)} r="3" />`}
    </g>`;
  });
  return html`<div class="chart" ref=${element}>
    <svg height=${height} role="img" aria-label=${label} onPointerMove=${point} onPointerLeave=${() => setPointer(null)}>
      ${width > 0 && html`${grid}${axis}${isPointing && html`<path class="chart-cursor" d="M${x(shown)} 0V${bottom}" />`}${curves}`}
    </svg>
    <div class="chart-legend">
      ${series.map(({ label, values }, at) => html`<span class=${colours[at]}>${label} <b>${format(values[shown])}</b></span>`)}
      ${isPointing && html`<time>${time(times[shown])}</time>`}
    </div>
  </div>`;
}
