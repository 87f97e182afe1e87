// Compares an uploaded version of a plugin with the running one, before it is deployed.
import { post } from '../../lib/api.js';
import { sentence, withUnit } from '../../lib/format.js';
import { useAction } from '../../lib/load.js';
import { Button, ErrorNotice, Facts, Notice, Segmented } from '../../ui.js';
import { html, useEffect, useState } from '../../vendor/preact.js';
import { withProblems } from './problems.js';

const VERDICTS = {
  equal: { tone: 'ok', title: 'No difference on these records' },
  differs: { tone: 'warning', title: 'The versions differ' },
  unknown: { tone: 'neutral', title: 'The comparison is incomplete' },
};
const SOURCES = [
  ['', 'Automatic'],
  ['recent', 'Recent records'],
  ['live', 'Live records'],
];

/** @param {{pipeline: string, plugin: string, sha256: string, getConfig: () => unknown}} props */
export function Diff({ pipeline, plugin, sha256, getConfig }) {
  const [source, setSource] = useState(/** @type {Api<'DiffSource'> | ''} */ (''));
  const [diff, setDiff] = useState(/** @type {Api<'PluginDiff'> | null} */ (null));
  const [abort] = useState(() => new AbortController());
  useEffect(() => () => abort.abort(), [abort]);
  const { run, busy, error } = useAction(async () => {
    setDiff(null);
    const body = { sha256, config: getConfig(), source: source || undefined };
    const answer = post('/v1/pipelines/{pipeline}/plugins/{plugin}/diff', { pipeline, plugin }, body, {
      signal: abort.signal,
    });
    setDiff(await answer.catch((error) => Promise.reject(withProblems(error))));
  });
  return html`<div class="stack tight plugin-diff">
    <h3>Compare with the running version</h3>
    <div class="row">
      <${Segmented} label="Records to compare" value=${source} onChange=${setSource} options=${SOURCES} />
      <${Button} small busy=${busy} onClick=${() => run()}>Compare<//>
    </div>
    <${ErrorNotice} error=${error} />
    ${diff && html`<${Notice} role="status" ...${VERDICTS[diff.verdict]} />`}
    ${diff?.warnings.map((warning) => html`<${Notice} tone="warning">${sentence(warning)}<//>`)}
    ${diff?.stages.map((stage) => html`<${StageDiff} diff=${stage} />`)}
  </div>`;
}

/** @param {Api<'DiffUsage'>} usage */
const usageText = ({ rejected, failed, cpu_us }) =>
  `${rejected} rejected, ${failed} failed, ${withUnit((cpu_us / 1000).toFixed(1), 'ms')} of CPU time`;

/** @param {{diff: Api<'StageDiff'>}} props */
function StageDiff({ diff }) {
  const fields = Object.entries(diff.fields).sort(([, a], [, b]) => b - a);
  const items = [
    ['Stage', `${diff.stage}, ${diff.records} ${diff.source} records`],
    ['Outputs', `${diff.equal} equal, ${diff.changed} changed, ${diff.added} added, ${diff.removed} removed`],
    ['Fields', fields.map(([field, count]) => `${field} (${count})`).join(', ')],
    ['New calls', diff.new_calls],
    ['Running', usageText(diff.running)],
    ['New', usageText(diff.new)],
  ];
  return html`<${Facts} items=${items.filter(([, value]) => value)} />
    ${[...diff.gaps, ...diff.notes].map((text) => html`<p class="muted">${sentence(text)}</p>`)}
    ${diff.examples.map((example) => html`<pre>${exampleText(example)}</pre>`)}`;
}

/** @param {Api<'DiffExample'>} example */
function exampleText({ place, input, changes }) {
  const lines = [input ? `${place}: ${input}` : place];
  for (const change of changes) {
    if (change.running !== null) lines.push(`- ${change.field}: ${change.running}`);
    if (change.new !== null) lines.push(`+ ${change.field}: ${change.new}`);
  }
  return lines.join('\n');
}
