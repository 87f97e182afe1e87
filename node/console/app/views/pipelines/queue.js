// The records that wait in the queue of a sink, which can be retried or rejected. They are entries of its state.
import { post } from '../../lib/api.js';
import { count, dateTime } from '../../lib/format.js';
import { useGet } from '../../lib/load.js';
import { useSession } from '../../lib/session.js';
import { Async, Button, Confirm, Empty, Notice, Table, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

const PAGE_SIZE = 25;

/**
 * @typedef {{partition: number, id: number, topic: string, offset: number, key: string | null, attempts: number,
 *   due_ms: number, error?: string}} Waiting
 */

/** @param {{partition: number, key?: string | null, value?: string | null}} entry @returns {Waiting} */
const waitingOf = ({ partition, key, value }) => ({ ...JSON.parse(value ?? '{}'), partition, id: Number(key) });

/** @param {Waiting} record */
const placeOf = ({ topic, partition, offset }) => `${topic}-${partition} at ${offset}`;

/** @param {{stage: Api<'Stage'>}} props */
export function Queue({ stage: { pipeline, stage, records_waiting, dead_letter } }) {
  const mayChange = useSession().may.alter_pipelines;
  const [pages, setPages] = useState(/** @type {string[]} */ ([]));
  const [doomed, askToReject] = useState(/** @type {Waiting | null} */ (null));
  const parameters = { pipeline, stage, store: 'waiting', limit: PAGE_SIZE, after: pages.at(-1) };
  const page = useGet('/v1/pipelines/{pipeline}/stages/{stage}/state/{store}', parameters, { keep: true, every: 2000 });

  /** @param {'retry' | 'reject'} action @param {Waiting} record */
  async function order(action, record) {
    const body = { action, records: [{ partition: record.partition, id: record.id }] };
    const { accepted } = await post('/v1/pipelines/{pipeline}/stages/{stage}/queue', { pipeline, stage }, body);
    if (!accepted) throw new Error('The sink must run, and rejects only with on_error: skip or dead_letter');
    toast(`${placeOf(record)} will be ${action === 'retry' ? 'retried' : 'rejected'}`);
  }
  /** @type {(import('../../ui/table.js').Column<Waiting> | false)[]} */
  const columns = [
    { label: 'Record', cell: placeOf },
    { label: 'Key', class: 'mono', cell: (of) => of.key },
    { label: 'Attempts', numeric: true, cell: (of) => of.attempts },
    { label: 'Due', cell: (of) => dateTime(of.due_ms) },
    { label: 'Last error', class: 'full', cell: (of) => of.error },
    mayChange && {
      label: 'Actions',
      actions: true,
      cell: (of) =>
        html`<${Button} small kind="ghost" icon="refresh" label="Retry ${placeOf(of)}" onClick=${() => order('retry', of).catch(toast)} />
          <${Button} small kind="ghost" icon="trash" label="Reject ${placeOf(of)}" onClick=${() => askToReject(of)} />`,
    },
  ];
  /** @param {Api<'StorePage'>} page */
  const content = ({ entries, after, missing }) =>
    html`${missing.length > 0 && html`<${Notice} tone="warning">${count(missing.length, 'partition')} can't be read: ${missing[0].reason}<//>`}
      <${Table} label="Waiting records" columns=${columns} rows=${entries.map(waitingOf)} empty=${html`<${Empty} icon="clock" title="No record waits" />`} />
      ${
        (after || pages.length > 0) &&
        html`<div class="pager">
        <${Button} small icon="left" label="Previous page" disabled=${pages.length === 0} onClick=${() => setPages(pages.slice(0, -1))} />
        <${Button} small icon="right" label="Next page" disabled=${!after} onClick=${() => setPages([...pages, JSON.stringify(after)])} />
      </div>`
      }`;
  return html`<div class="panel-bar">
      <span class="muted small">${count(records_waiting, 'record')} in all. Each waits for the earlier ones of its key.</span>
    </div>
    <${Async} of=${page}>${content}<//>
    ${
      doomed &&
      html`<${Confirm} title="Reject ${placeOf(doomed)}?" action="Reject" onConfirm=${() => order('reject', doomed)} onClose=${() => askToReject(null)}>
      <p>${dead_letter ? `It goes to ${dead_letter}.` : 'The sink has no dead letter topic, so the record is lost.'}</p>
    <//>`
    }`;
}
