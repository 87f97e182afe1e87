// The records of a topic: page by page, live, or those that a search finds.
import { ApiError } from '../../lib/api.js';
import { bytes, count, number, sentence } from '../../lib/format.js';
import { useGet, usePoll, useTimeout } from '../../lib/load.js';
import { setQuery } from '../../lib/router.js';
import {
  Async,
  Badge,
  Button,
  Card,
  Empty,
  ErrorNotice,
  ErrorState,
  Loading,
  Meter,
  Notice,
  TopicPage,
} from '../../ui.js';
import { RecordView } from '../../ui/record.js';
import { html, useState } from '../../vendor/preact.js';
import { TopicBadges } from '../topics/badges.js';
import { ChooseColumns, columnsOf } from './columns.js';
import { ExportDialog } from './export.js';
import { CopyLink, factsOf, idOf, RecordList, Whole } from './list.js';
import { maySend, SendDialog } from './send.js';
import { useLive, useSearch } from './streams.js';
import { selectionOf, Toolbar } from './toolbar.js';

/** @typedef {Api<'TopicRecord'>} TopicRecord */
/** @typedef {{selection: ApiParameters, columns: string[], onResend?: (record: TopicRecord) => void}} Listing */

const TOPIC_POLL_MS = 10_000;
const EMPTY_POLL_MS = 3000;
/** A longer list has its buttons for other pages at the bottom, too. */
const ROWS_IN_SIGHT = 15;

/** @param {ViewProps} props */
export default function Records({ params: { topic: name }, query }) {
  const topic = usePoll('/v1/topics/{name}', { name }, { every: TOPIC_POLL_MS });
  const [dialog, setDialog] = useState(/** @type {{send?: true, export?: true, record?: TopicRecord}} */ ({}));
  const [round, setRound] = useState(0);
  const reload = () => setRound((count) => count + 1);
  const selection = selectionOf(name, query);
  const mayRead = topic.data?.allowed.includes('READ');
  const onResend = maySend(topic.data) && ((/** @type {TopicRecord} */ record) => setDialog({ send: true, record }));
  const actions = html`${mayRead && html`<${Button} icon="download" onClick=${() => setDialog({ export: true })}>Export<//>`}
  ${onResend && html`<${Button} kind="primary" icon="send" onClick=${() => setDialog({ send: true })}>Send records<//>`}`;
  const listing = { key: JSON.stringify([selection, round]), selection, columns: columnsOf(query.columns), onResend };
  const partitions = topic.data?.partitions.length ?? 0;
  const onClose = () => setDialog({});
  const onSent = () => !query.q && !query.live && reload();

  return html`<${TopicPage} name=${name} tab="records" badges=${html`<${TopicBadges} topic=${topic.data} />`} actions=${actions}>
    <${Async} of=${topic}>
      ${() =>
        html`<${Card} flush actions=${html`<${Toolbar} query=${query} partitions=${partitions} onRepeat=${reload} />`}>
          ${query.q ? html`<${Matches} ...${listing} />` : html`<${Pages} ...${listing} cursor=${query.cursor} isLive=${Boolean(query.live) && !query.from} />`}
        <//>`}
    <//>
    ${dialog.send && html`<${SendDialog} record=${dialog.record} ...${{ name, partitions, onClose, onSent }} />`}
    ${dialog.export && html`<${ExportDialog} ...${{ name, selection, onClose }} />`}
  <//>`;
}

/** @param {Pick<Listing, 'columns' | 'onResend'> & {rows: import('./streams.js').Row[], open: string, onOpen: (id: string) => void}} props */
function Rows({ onResend, ...rest }) {
  /** @param {TopicRecord} record */
  const whole = (record) =>
    html`<${RecordView} record=${record} facts=${factsOf(record)} />
      <div class="row">
        ${onResend && html`<${Button} small icon="edit" onClick=${() => onResend(record)}>Edit and resend<//>`}
        <${CopyLink} record=${record} />
      </div>`;
  return html`<${RecordList}
    label="Records"
    detail=${(/** @type {{record: TopicRecord}} */ { record }) => html`<${Whole} record=${record}>${whole}<//>`}
    gap=${(/** @type {number} */ missed) => `About ${count(missed, 'record')} came too fast to show`}
    ...${rest}
  />`;
}

/** @param {Listing & {cursor?: string, isLive: boolean}} props */
function Pages({ selection, columns, onResend, cursor, isLive }) {
  const page = useGet('/v1/topics/{name}/records', { ...selection, cursor });
  const [open, onOpen] = useState('');
  const live = useLive(selection, page.data, !isLive || open !== '');
  const isNewestFirst = !selection.from;
  // An empty topic tells people how to send records, so it shows the first ones by itself.
  const isWaiting = !isLive && isNewestFirst && !cursor && page.data?.records.length === 0 && !page.data.older;
  useTimeout(isWaiting && page.refresh, EMPTY_POLL_MS, [isWaiting, page.data]);
  // A page comes in the direction of its cursor.
  const isReversed = cursor !== undefined && cursor.startsWith('older') !== isNewestFirst;
  const rows = isReversed ? live.rows.toReversed() : live.rows;
  /** @param {ApiParameters} changes */
  function show(changes) {
    onOpen('');
    setQuery(changes);
    scrollTo(0, 0);
  }
  function toggleLive() {
    if (!isLive) page.refresh();
    show({ live: !isLive && 1, cursor: null, from: null });
  }
  /** @param {Api<'RecordPage'>} data */
  function pager({ older, newer, is_newest: isNewest }) {
    const toOlder = { text: 'Older', cursor: older };
    const toNewer = { text: 'Newer', cursor: isNewest ? null : newer };
    const [back, next] = isNewestFirst ? [toNewer, toOlder] : [toOlder, toNewer];
    return html`<${Button} small icon="left" disabled=${!back.cursor} onClick=${() => show({ cursor: back.cursor })}>${back.text}<//>
      <${Button} small class="records-next" icon="right" disabled=${!next.cursor} onClick=${() => show({ cursor: next.cursor })}>${next.text}<//>`;
  }
  const isPaused = isLive && rows.some((row) => 'record' in row && idOf(row.record) === open);
  // The cursors of a page no longer fit when records were added to it.
  const hasPages = !isLive && live.cursor === page.data?.newer;
  const empty =
    selection.from || cursor
      ? html`<${Empty} icon="topic" title="No records here">There is no record from this place on.<//>`
      : html`<${Empty} icon="topic" title=${isLive ? 'Waiting for records' : 'No records yet'}>
        Send some here, with a Kafka client, or with <code>millstream produce --topic ${selection.name}</code>.
      <//>`;

  return html`<${Async} of=${page} rows=${8}>
    ${(/** @type {Api<'RecordPage'>} */ data) =>
      html`<div class="row records-status">
          <${Button} small icon=${isLive ? 'pause' : 'play'} onClick=${toggleLive}>${isLive ? 'Pause' : 'Follow live'}<//>
          ${!isLive && html`<${Button} small kind="ghost" icon="refresh" label="Refresh" onClick=${page.refresh} />`}
          <span class="grow muted small" role="status">
            ${isLive && html`<${Badge} tone=${isPaused ? 'neutral' : 'ok'} dot>${isPaused ? 'Paused while a record is open' : 'Live'}<//>`}
          </span>
          <${ChooseColumns} rows=${rows} columns=${columns} />
          ${hasPages && html`<div class="row">${pager(data)}</div>`}
        </div>
        ${isLive && live.problem && html`<${Notice} tone="warning" title="No new records are shown">${sentence(live.problem)}<//>`}
        ${rows.length > 0 ? html`<${Rows} ...${{ rows, columns, open, onOpen, onResend }} />` : empty}
        ${hasPages && rows.length > ROWS_IN_SIGHT && html`<div class="pager">${pager(data)}</div>`}`}
  <//>`;
}

/** @param {Listing} props */
function Matches({ selection, columns, onResend }) {
  const { rows, progress, isRunning, error, setRunning } = useSearch(selection);
  const [open, onOpen] = useState('');
  if (error instanceof ApiError && error.status === 422 && !progress) {
    return html`<${Notice} tone="danger" role="alert" title="This is not a valid condition">
      <pre class="records-error">${error.message}</pre>
    <//>`;
  }
  if (error && !progress) return html`<${ErrorState} error=${error} retry=${() => setRunning(true)} />`;
  const isComplete = progress?.end === 'complete';
  const share = progress ? progress.offsets_done / (progress.offsets_done + progress.offsets_left) : 0;
  const read = progress && `${isComplete ? 'all ' : ''}${count(progress.records, 'record')} (${bytes(progress.bytes)})`;
  const empty = isRunning
    ? html`<${Loading} />`
    : html`<${Empty} title=${isComplete ? 'No record matches' : 'No match so far'}>
        ${isComplete ? !selection.jq && 'Upper and lower case must match, too.' : `Up to ${number(progress?.offsets_left)} records are left to search.`}
      <//>`;
  return html`<div class="row records-status">
      ${
        !isComplete &&
        html`<${Button} small icon=${isRunning ? 'stop' : 'play'} onClick=${() => setRunning(!isRunning)}>
            ${isRunning ? 'Stop' : 'Search further'}
          <//>
          <${Meter} label="Searched" value=${share} />`
      }
      <span class="grow small records-progress" role="status" aria-busy=${isRunning}>
        ${progress ? html`<b>${count(rows.length, 'match', 'matches')}</b> <span class="muted">in ${read}</span>` : isRunning ? 'Searching…' : 'Stopped'}
      </span>
      <${ChooseColumns} rows=${rows} columns=${columns} />
      <${Button} small kind="ghost" icon="close" onClick=${() => setQuery({ q: null })}>Clear<//>
    </div>
    <${ErrorNotice} error=${error} />
    ${
      progress?.first_failure &&
      html`<${Notice} tone="warning" title="The condition failed on ${count(progress.failed, 'record')}">
        The first is at ${progress.first_failure}
      <//>`
    }
    ${rows.length > 0 ? html`<${Rows} ...${{ rows, columns, open, onOpen, onResend }} />` : empty}`;
}
