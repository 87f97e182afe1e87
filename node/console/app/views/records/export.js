// Saves the records that the browser selects as a file of JSON lines.
import { request } from '../../lib/api.js';
import { bytes, number } from '../../lib/format.js';
import { download } from '../../lib/payload.js';
import { Dialog, Facts, Select, toast } from '../../ui.js';
import { html, useEffect, useState } from '../../vendor/preact.js';
import { SEARCHES } from './toolbar.js';

const LIMITS = [100, 1000, 10_000, 100_000, 1_000_000].map((limit) => [String(limit), `${number(limit)} records`]);

/**
 * Returns a whole export. The node breaks off one that lacks records, after a line with the reason if it can.
 * @param {Response} response @param {boolean} hasCondition @param {AbortSignal} signal
 */
async function contentOf(response, hasCondition, signal) {
  const chunks = [];
  const reader = response.body?.getReader();
  try {
    for (let read = await reader?.read(); read?.value; read = await reader?.read()) chunks.push(read.value);
    return new Blob(chunks);
  } catch {
    signal.throwIfAborted();
  }
  const [, reason] = (await new Blob(chunks.slice(-2)).text()).match(/^\{"error":(".*")\}$/m) ?? [];
  if (reason) throw new Error(`nothing was saved, because ${JSON.parse(reason)}`);
  const remedy = hasCondition
    ? 'if the search counts records on which the condition fails, mend the condition or search for a text'
    : 'try again, perhaps with fewer records';
  throw new Error(`the export has broken off: ${remedy}`);
}

/** @param {{name: string, selection: ApiParameters, onClose: () => void}} props */
export function ExportDialog({ name, selection, onClose }) {
  const [limit, setLimit] = useState('10000');
  const [from, setFrom] = useState(String(selection.from ?? 'end'));
  const [abort] = useState(() => new AbortController());
  useEffect(() => () => abort.abort(), []);

  async function save() {
    const response = await request('GET', '/v1/topics/{name}/export', { ...selection, from, limit }, abort);
    const blob = await contentOf(response, 'jq' in selection, abort.signal);
    if (blob.size === 0) throw new Error('there is no record to export');
    download(`${name}.jsonl`, blob);
    toast(`Exported ${bytes(blob.size)}`);
  }
  const starts = new Map([
    [String(selection.from ?? 'end'), `At ${String(selection.from).replace('@', '').replace(/^\d+$/, 'offset $&')}`],
    ['end', 'The newest record, backwards'],
    ['beginning', 'The oldest record'],
  ]);
  const conditions = Object.entries(SEARCHES).map(
    ([by, [label]]) => by in selection && [label, html`<code>${selection[by]}</code>`],
  );
  return html`<${Dialog} title="Export ${name}" action="Export" onSubmit=${save} onClose=${onClose}>
    <p class="muted">The file has a line of JSON for each record, with its key, value and headers as they are stored.</p>
    <${Facts} items=${[['Partition', selection.partition ?? 'All'], ...conditions]} />
    <${Select} label="Begin with" value=${from} options=${[...starts]} onChange=${setFrom} />
    <${Select} label="At most" value=${limit} options=${LIMITS} onChange=${setLimit} />
  <//>`;
}
