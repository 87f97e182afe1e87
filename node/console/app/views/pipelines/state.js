// The state of a stage: its size, its tables, and the entries of its stores, with a look-up by key.
import { get } from '../../lib/api.js';
import { bytes, count, dateTime, percent } from '../../lib/format.js';
import { useGet, useLoad } from '../../lib/load.js';
import { payloadOf } from '../../lib/payload.js';
import { href } from '../../lib/router.js';
import { Async, Button, Checkbox, Empty, Notice, SearchBox, Segmented, Table } from '../../ui.js';
import { Preview } from '../../ui/record.js';
import { html, useState } from '../../vendor/preact.js';
import { sum } from './meter.js';

const PAGE_SIZE = 25;
const VALUE_CHARACTERS = 2000;

/** @type {import('../../ui/table.js').Column<Api<'TableCopy'>>[]} */
const TABLE_COLUMNS = [
  { label: 'Table', sort: (copy) => copy.name, cell: (copy) => copy.name },
  {
    label: 'Topic',
    sort: (copy) => copy.topic,
    cell: (copy) => html`<a href=${href('topics', copy.topic)}>${copy.topic}</a>`,
  },
  { label: 'Broker', numeric: true, sort: (copy) => copy.broker, cell: (copy) => copy.broker },
  { label: 'Keys', numeric: true, sort: (copy) => copy.keys, cell: (copy) => copy.keys },
  { label: 'Size', numeric: true, sort: (copy) => copy.bytes, cell: (copy) => bytes(copy.bytes) },
  { label: 'Behind', numeric: true, sort: (copy) => copy.behind, cell: (copy) => copy.behind },
];

/** @param {{stage: Api<'Stage'>}} props */
export function State({ stage }) {
  const { state_partitions: partitions = [], tables = [] } = stage;
  const keys = sum(partitions.map((partition) => partition.keys));
  // The names of the stores are loaded again when the first key appears.
  const places = useLoad(
    (signal) => get('/v1/state', { pipeline: stage.pipeline, stage: stage.stage }, { signal }),
    [keys > 0, partitions.length],
    { keep: true },
  );
  /** @param {Api<'StatePlaces'>} places */
  function content({ stores = [], partitions: known }) {
    if (stores.length > 0) return html`<${Stores} stage=${stage} stores=${stores} />`;
    if (tables.length > 0) return null;
    if (known.length === 0)
      return html`<${Empty} icon="stage" title="No state">Its plugins remember nothing between records.<//>`;
    const why =
      partitions.length > 0 ? 'Its plugins have stored nothing yet.' : 'The state can be read while the stage runs.';
    return html`<${Empty} icon="stage" title="No entries">${why}<//>`;
  }
  return html`<${Async} of=${places}>${content}<//>
    ${tables.length > 0 && html`<${Table} label="Tables" columns=${TABLE_COLUMNS} rows=${tables} />`}`;
}

/** @param {{stage: Api<'Stage'>, stores: string[]}} props */
function Stores({ stage, stores }) {
  const { pipeline, state_partitions: partitions = [] } = stage;
  const preferred = stores.find((store) => store === 'windows' || store === 'totals') ?? stores[0];
  const [query, setQuery] = useState({
    store: preferred,
    text: '',
    isExact: false,
    pages: /** @type {string[]} */ ([]),
  });
  const { store, text, isExact, pages } = query;
  const change = (/** @type {Partial<typeof query>} */ changes) => setQuery({ ...query, pages: [], ...changes });
  const selection = isExact && text ? { key: text } : { prefix: text || null, limit: PAGE_SIZE, after: pages.at(-1) };
  const path = '/v1/pipelines/{pipeline}/stages/{stage}/state/{store}';
  const page = useGet(path, { pipeline, stage: stage.stage, store, ...selection }, { keep: true });
  const size = `${count(sum(partitions.map(({ keys }) => keys)), 'key')}, ${bytes(sum(partitions.map(({ bytes }) => bytes)))}`;
  const restoring = partitions.find((partition) => partition.restoring !== null);

  /** @param {Api<'StorePage'>} page */
  function content({ entries, after, missing }) {
    /** @type {(import('../../ui/table.js').Column<Api<'StoreEntry'>> | false)[]} */
    const columns = [
      {
        label: 'Key',
        class: 'mono state-key',
        cell: (entry) => html`<${Preview} payload=${payloadOf(entry, 'key')} />`,
      },
      {
        label: 'Value',
        class: 'mono full state-value',
        cell: (entry) => html`<${Preview} payload=${payloadOf(entry, 'value')} length=${VALUE_CHARACTERS} />`,
      },
      entries.some((entry) => entry.expires_ms) && {
        label: 'Expires',
        numeric: true,
        cell: (entry) => dateTime(entry.expires_ms),
      },
      { label: 'Partition', numeric: true, cell: (entry) => entry.partition },
    ];
    const empty = html`<${Empty} title=${!text ? 'The store is empty' : isExact ? 'No entry has this key' : 'No key begins with this'} />`;
    return html`${
      missing.length > 0 &&
      html`<${Notice} tone="warning">${count(missing.length, 'partition')} can't be read: ${missing[0].reason}<//>`
    }
      <${Table} label="Entries" columns=${columns} rows=${entries} empty=${empty} />
      ${
        (after || pages.length > 0) &&
        html`<div class="pager">
        <${Button} small icon="left" label="Previous page" disabled=${pages.length === 0} onClick=${() => change({ pages: pages.slice(0, -1) })} />
        <${Button} small icon="right" label="Next page" disabled=${!after} onClick=${() => change({ pages: [...pages, JSON.stringify(after)] })} />
      </div>`
      }`;
  }
  return html`<div class="panel-bar">
      <${Segmented} label="Store" value=${store} options=${stores.map((store) => [store, store])} onChange=${(/** @type {string} */ store) => change({ store })} />
      <${SearchBox} label="Look up a key" value=${text} onChange=${(/** @type {string} */ text) => change({ text })} />
      <${Checkbox} label="Whole key" checked=${isExact} onChange=${(/** @type {boolean} */ isExact) => change({ isExact })} />
      <span class="grow" />
      <span class="muted small">${size} in all${restoring && `, restoring ${percent(restoring.restoring)}`}</span>
      <${Button} small kind="ghost" icon="refresh" label="Read again" onClick=${() => page.refresh()} />
    </div>
    <${Async} of=${page}>${content}<//>`;
}
