// The icons: strokes on a grid of 16 by 16.
import { html } from '../vendor/preact.js';

/** @param {number} x @param {number} y @param {number} r */
const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const RING = circle(8, 8, 6.25);

const PATHS = {
  overview: 'M1.5 8.5h2.75L6.25 3l3.5 10 2-4.5h2.75',
  pipeline: `${circle(3.25, 8, 1.75)}${circle(12.75, 3.5, 1.75)}${circle(12.75, 12.5, 1.75)}M5 8c3.5 0 2.5-4.5 6-4.5M5 8c3.5 0 2.5 4.5 6 4.5`,
  topic: 'M8 2 14.25 5 8 8 1.75 5zM1.75 8 8 11l6.25-3M1.75 11 8 14l6.25-3',
  'dead-letter': 'M14.25 7.5v-4H1.75v9H8M2 4l6 4.5L14 4M11 10.5l3.25 3.25m0-3.25L11 13.75',
  group: `${circle(6, 5.25, 2.5)}M1.5 13.5c.3-2.4 2-3.5 4.5-3.5s4.2 1.1 4.5 3.5M10.75 3a2.5 2.5 0 0 1 0 4.5M12.5 10.4c1.1.5 1.8 1.5 2 3.1`,
  cluster: 'M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.5M4.5 11.25h.5',
  stage: 'M8 1.75 13.5 4.9v6.2L8 14.25 2.5 11.1V4.9zM2.75 5 8 8l5.25-3M8 8v6',
  source: 'M6 5V2.5h8v11H6V11M1.5 8H10M8 5.75 10.25 8 8 10.25',
  sink: 'M10 5V2.5H2v11h8V11M6 8h8.25M12.25 5.75 14.5 8l-2.25 2.25',
  view: `M1.25 8C2.75 5 5 3.5 8 3.5S13.25 5 14.75 8C13.25 11 11 12.5 8 12.5S2.75 11 1.25 8z${circle(8, 8, 1.75)}`,
  table: 'M2 2.75h12v10.5H2zM2 6.25h12M2 9.75h12M6.25 6.25v7',
  user: `${circle(8, 5.25, 2.75)}M2.75 14c.4-2.5 2.3-3.5 5.25-3.5s4.85 1 5.25 3.5`,
  lock: 'M3.25 7h9.5v6.75h-9.5zM5.25 7V5a2.75 2.75 0 0 1 5.5 0v2',
  search: `${circle(7, 7, 4.5)}M10.5 10.5 14 14`,
  filter: 'M2 4h12M4.25 8h7.5M6.5 12h3',
  plus: 'M8 3v10M3 8h10',
  minus: 'M3 8h10',
  close: 'M4 4l8 8M12 4l-8 8',
  check: 'M3 8.5 6.5 12 13 4.5',
  ok: `${RING}M5.25 8.25l2 2 3.5-4.25`,
  info: `${RING}M8 7.5V11M8 5v.1`,
  warning: 'M8 2.25 14.5 13.5h-13zM8 6.75v3M8 11.6v.1',
  error: `${RING}M8 4.75V8.5M8 11v.1`,
  clock: `${RING}M8 4.5V8l2.25 1.5`,
  left: 'M10 3.5 5.5 8l4.5 4.5',
  right: 'M6 3.5 10.5 8 6 12.5',
  down: 'M3.5 6 8 10.5 12.5 6',
  arrow: 'M2.5 8h11M9.5 4l4 4-4 4',
  play: 'M4.5 2.75v10.5L13 8z',
  pause: 'M5.25 3v10M10.75 3v10',
  stop: 'M3.75 3.75h8.5v8.5h-8.5z',
  refresh: 'M13.5 8.5A5.5 5.5 0 1 1 12.5 5M13 2v3.25H9.75',
  undo: 'M5.5 2.75 2.5 5.75l3 3M2.75 5.75h7a3.75 3.75 0 0 1 0 7.5H6',
  edit: 'M2.5 13.5l.75-3.25 8-8 2.5 2.5-8 8zM9.5 4 12 6.5',
  trash: 'M2.5 4.25h11M6 4V2.25h4V4M3.75 4.5l.75 9.25h7l.75-9.25',
  copy: 'M5.75 5.75h8v8h-8zM10.25 3.5V2.25h-8v8H3.5',
  link: 'M6.25 9.75l3.5-3.5M7.25 4.25l1-1a3.18 3.18 0 0 1 4.5 4.5l-1 1M8.75 11.75l-1 1a3.18 3.18 0 0 1-4.5-4.5l1-1',
  send: 'M14 2 9.75 14 7 9 2 6.25zM7 9l3-3',
  download: 'M8 2v8M4.75 7 8 10.25 11.25 7M2.5 13.5h11',
  upload: 'M8 10.5v-8M4.75 5.5 8 2.25l3.25 3.25M2.5 13.5h11',
  code: 'M5.25 4.25 1.75 8l3.5 3.75M10.75 4.25 14.25 8l-3.5 3.75',
  fit: 'M2.25 6V2.25H6M10 2.25h3.75V6M13.75 10v3.75H10M6 13.75H2.25V10',
  sun: `${circle(8, 8, 2.75)}M8 1.25V2.5M8 13.5v1.25M1.25 8H2.5M13.5 8h1.25M3.2 3.2l.9.9M11.9 11.9l.9.9M3.2 12.8l.9-.9M11.9 4.1l.9-.9`,
  moon: 'M13.75 9.5A6 6 0 1 1 6.5 2.25a5.2 5.2 0 0 0 7.25 7.25z',
  'log-out': 'M6.5 2.5h-4v11h4M6.5 8h7.25M11 5l3 3-3 3',
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {{name: IconName, size?: number}} props */
export function Icon({ name, size = 16 }) {
  return html`<svg class="icon" width=${size} height=${size} viewBox="0 0 16 16" aria-hidden="true">
    <path d=${PATHS[name]} />
  </svg>`;
}

/** The picture of logo.svg, without a request. @param {{size: number}} props */
export function Logo({ size }) {
  return html`<svg width=${size} height=${size} viewBox="0 0 32 32" aria-hidden="true">
    <rect width="32" height="32" rx="8" fill="#1d5fd1" />
    <g fill="none" stroke="#fff" stroke-width="2" stroke-linecap="round">
      <path d="M9.5 17a6.5 6.5 0 0 1 13 0M16 17V7m0 10 7.1-7.1M16 17 8.9 9.9M6 17h20" />
      <path d="M6 24c2.2 0 2.8-2 5-2s2.8 2 5 2 2.8-2 5-2 2.8 2 5 2" />
    </g>
  </svg>`;
}
