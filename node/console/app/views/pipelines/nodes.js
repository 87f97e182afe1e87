// Draws the nodes of the graph: a card for each part of the pipeline, and a smaller one for each topic.
import { compact, count, dateTime, rate, time } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { Icon } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { useWasmDrop } from '../editor/upload.js';
import { toneOf } from './health.js';
import { fit, LINE_HEIGHT, planOf, TOPIC_TEXT_LEFT, widthOf } from './layout.js';

/** @typedef {import('./parts.js').Part} Part */
/** @typedef {import('./layout.js').Box} Box */
/** @typedef {[label: string, value: string, tone?: Tone | false]} Figure */

const PADDING = 12;

/** @type {Record<string, import('../../ui/icon.js').IconName>} */
export const ICONS = {
  topic: 'topic',
  table: 'table',
  'dead letters': 'dead-letter',
  source: 'source',
  ingest: 'filter',
  stage: 'stage',
  view: 'view',
  sink: 'sink',
};

/** @param {Box} box */
const cornerOf = (box) => `translate(${box.x - box.width / 2} ${box.y - box.height / 2})`;

/** @param {{part: Part, box: Box, link: object}} props */
export function TopicNode({ part, box, link }) {
  const isLetters = part.role === 'dead letters';
  const size = part.role === 'topic' && part.partitions ? count(part.partitions, 'partition') : part.role;
  const parts = part.records && part.records !== size ? `${part.records} · ${size}` : size;
  const room = box.width - TOPIC_TEXT_LEFT - 8;
  const details = part.showsRate && part.records_per_s ? `${parts} · ${rate(part.records_per_s)}` : parts;
  return html`<a
    class="node topic ${isLetters ? 'letters' : ''}"
    href=${href(isLetters ? 'dead-letters' : 'topics', part.name)}
    ...${link}
  >
    <title>Topic ${part.name}, ${details}</title>
    <g transform=${cornerOf(box)}>
      <rect class="node-body" width=${box.width} height=${box.height} rx=${box.height / 2} />
      <g class="node-icon" transform="translate(13 15)"><${Icon} name=${ICONS[part.role]} size=${15} /></g>
      <text class="node-name" x=${TOPIC_TEXT_LEFT} y="20">${fit(part.name, '500 13px', room)}</text>
      <text class="node-note" x=${TOPIC_TEXT_LEFT} y="35">${widthOf(details, '11px') > room ? parts : details}</text>
    </g>
  </a>`;
}

/** Returns three figures at most. @param {Part} part @returns {Figure[]} */
function figuresOf(part) {
  /** @type {(label: string, value: number, tone: Tone) => Figure} */
  const trouble = (label, value, tone) => [label, compact(value), value > 0 && tone];
  const errors = trouble('Errors', part.errors, 'danger');
  if (part.kind === 'source') return [['Written', compact(part.written)], errors];
  const rejected = trouble('Rejected', part.rejected, 'warning');
  const late = trouble('Late', part.late, 'warning');
  const troubles = part.eventTime !== null || part.late > 0 ? [errors, late, rejected] : [errors, rejected];
  if (troubles.length > 2)
    troubles.splice(
      troubles.findLastIndex(([, , tone]) => !tone),
      1,
    );
  const hasLag = part.kind !== 'ingest' && part.kind !== 'view';
  return [hasLag ? ['Lag', compact(part.lag), part.holdup?.tone] : ['Read', compact(part.read)], ...troubles];
}

/** The time of day, or the date if that is not today. @param {number} ms */
const shortTime = (ms) => (Math.abs(Date.now() - ms) < 43_200_000 ? time(ms) : dateTime(ms).slice(0, 10));

/** @param {{part: Part, box: Box, pipeline: string, isSelected: boolean, link: object, onFiles: (files: File[]) => void}} props */
export function PartNode({ part, box, pipeline, isSelected, link, onFiles }) {
  const drop = useWasmDrop(onFiles);
  const { width, height } = box;
  const state = part.state ?? 'without a status';
  const figures = part.state ? figuresOf(part) : [];
  const column = (width - 2 * PADDING + 4) / figures.length;
  const eventTime = part.eventTime !== null && shortTime(part.eventTime);
  const plugins = (part.plugins ?? []).join(' › ') || 'copies';
  const planned = planOf(part);
  const note = [part.kind !== 'stage' && part.kind, plugins].filter(Boolean).join(' · ');
  const flag = drop.isOver ? 'Drop to deploy' : (part.holdup?.label ?? (state === 'running' ? '' : part.state));
  const tone = drop.isOver ? 'accent' : (part.holdup?.tone ?? toneOf(state));
  const spoken = [`${part.kind} ${part.name}`, part.holdup?.verb ?? state, ...figures.map(([a, b]) => `${a} ${b}`)];
  return html`<a
    class="node part kind-${part.kind} tone-${tone} ${part.holdup || drop.isOver ? 'flagged' : ''}"
    href=${isSelected ? href('pipelines', pipeline) : href('pipelines', pipeline, 'stages', part.name)}
    aria-current=${isSelected}
    ...${link}
    ...${drop.props}
  >
    <title>${[...spoken, eventTime && `event time ${dateTime(part.eventTime)}`, note, ...planned].filter(Boolean).join(', ')}</title>
    <g transform=${cornerOf(box)}>
      <rect class="node-halo" x="-4" y="-4" width=${width + 8} height=${height + 8} rx="14" />
      <rect class="node-body" width=${width} height=${height} rx="10" />
      <rect class="node-tile" x=${PADDING} y="13" width="28" height="28" rx="7" />
      <g class="node-icon" transform="translate(18 19)"><${Icon} name=${ICONS[part.kind]} /></g>
      <text class="node-name" x="48" y="25">${fit(part.name, '600 13px', width - 70)}</text>
      <text class="node-note" x="48" y="40">${fit(note, '11px', width - 56)}</text>
      <circle class="node-state ${part.hasWarnings ? 'tone-warning' : ''}" cx=${width - 14} cy="20.5" r="3.5" />
      ${planned.map(
        (line, at) =>
          html`<text class="node-note" x=${PADDING} y=${59 + at * LINE_HEIGHT}>${fit(line, '11px', width - 2 * PADDING)}</text>`,
      )}
      <path class="node-rule" d="M0.5 ${height - 50.5}H${width - 0.5}" />
      ${figures.map(
        ([label, value, tone], at) =>
          html`<text class="node-note" x=${PADDING + at * column} y=${height - 32}>${label}</text>
            <text class="node-figure ${tone ? `tone-${tone}` : ''}" x=${PADDING + at * column} y=${height - 13}>${value}</text>`,
      )}
      ${flag && html`<${Tag} class="flag" x=${width / 2} y=${-2} text=${flag.replace(/^./, (first) => first.toUpperCase())} />`}
      ${eventTime && html`<${Tag} class="clock" x=${width / 2} y=${height + 4} text="Event time ${eventTime}" />`}
    </g>
  </a>`;
}

/** A short text in a pill. @param {{x: number, y: number, text: string, class: string}} props */
export function Tag({ x, y, text, class: kind }) {
  // All digits count as equally wide, so a pill keeps its size while its figure changes.
  const width = Math.ceil(widthOf(text.replace(/\d/g, '0'), '500 11px')) + 14;
  return html`<g class="tag ${kind}" transform="translate(${x} ${y})">
    <rect x=${-width / 2} y="-9" width=${width} height="18" rx="9" /><text y="4">${text}</text>
  </g>`;
}
