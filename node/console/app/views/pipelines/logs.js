// The lines that the plugins of a stage have logged.
import { time } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { visible } from '../../lib/payload.js';
import { Async, Empty, Notice } from '../../ui.js';
import { html } from '../../vendor/preact.js';

const LINES = 100;

/** @type {Record<string, string>} */
const CLASSES = { error: 'text-danger', warn: 'text-warning' };

/** @param {{stage: Api<'Stage'>}} props */
export function Logs({ stage }) {
  const logs = usePoll('/v1/logs', { pipeline: stage.pipeline, stage: stage.stage, newest: LINES });
  const trace = stage.backtrace?.length && html`<pre class="code-block">${visible(stage.backtrace.join('\n'))}</pre>`;
  /** @param {Api<'LogLine'>} line */
  const row = (line) =>
    html`<li key="${line.broker}/${line.seq}">
      <time class="muted">${time(line.time_ms)}</time>
      <span class=${CLASSES[line.level] ?? 'muted'}>${line.level}</span>
      <span class="muted">${line.plugin}${line.broker != null && `@${line.broker}`}</span>
      <span class="log-text">${visible(line.text)}</span>
    </li>`;
  return html`${trace || null}<${Async} of=${logs}>
      ${(/** @type {Api<'Logs'>} */ { lines, unheard }) =>
        html`${unheard.length > 0 && html`<${Notice} tone="warning">The lines of broker ${unheard.join(', ')} are missing.<//>`}
        ${
          lines.length === 0
            ? html`<${Empty} icon="code" title="Nothing was logged">The lines that this stage's plugins log appear here.<//>`
            : html`<ol class="log mono" tabindex="0" aria-label="Log, the newest line first">${lines.toReversed().map(row)}</ol>`
        }`}
    <//>`;
}
