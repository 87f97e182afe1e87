// The dead letters of a topic, grouped by their reasons.
import { ago, count, number, sentence } from '../../lib/format.js';
import { useGet } from '../../lib/load.js';
import { href, setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Checkbox, Empty, Notice, Page, Prose, Table } from '../../ui.js';
import { RecordView } from '../../ui/record.js';
import { html, useState } from '../../vendor/preact.js';
import { CopyLink, factsOf, recordHref, RecordList, Whole } from '../records/list.js';
import { ReplayDialog } from './replay.js';
import { mayHaveLetters, Stages, waitingOf } from './summary.js';

/** @typedef {import('./replay.js').Task} Task */
/** @typedef {Api<'DeadLetter'>} Letter */

const CAUSES_SHOWN = 8;

/** @param {ViewProps} props */
export default function DeadLetters({ params: { topic: name }, query: { cause, done, cursor } }) {
  const summary = useGet('/v1/dead-letters/{name}', { name });
  const page = useGet('/v1/dead-letters/{name}/letters', { name, cause, cursor, done: Boolean(done) });
  const [task, begin] = useState(/** @type {Task | null} */ (null));
  const topic = summary.data;
  const { worker } = useSession();
  function refresh() {
    summary.refresh();
    page.refresh();
  }
  const hasLetters = topic && mayHaveLetters(topic);
  const actions = html`<${Button} icon="refresh" label="Refresh" onClick=${refresh} />
    ${
      hasLetters &&
      !worker &&
      html`<${Button} onClick=${() => begin({ dismiss: true })}>Dismiss all<//>
        <${Button} kind="primary" icon="undo" onClick=${() => begin({})}>Replay all<//>`
    }`;
  const filters = html`${cause && html`<${Button} small icon="close" onClick=${() => setQuery({ cause: null, cursor: null })}>All reasons<//>`}
    <${Checkbox}
      label="Show replayed and dismissed"
      checked=${Boolean(done)}
      onChange=${(/** @type {boolean} */ shows) => setQuery({ done: shows && 1, cursor: null })}
    />`;
  return html`<${Page}
    title=${name}
    crumbs=${[['Dead letters', href('dead-letters')]]}
    badges=${topic && html`<${Badge} tone=${hasLetters ? 'warning' : 'ok'} dot>${waitingOf(topic)} waiting<//>`}
    hint=${topic?.stages.length ? html`Records that <${Stages} stages=${topic.stages} /> could not process.` : null}
    actions=${actions}
  >
    <${Async} of=${summary}>
      ${(/** @type {Api<'LetterTopic'>} */ topic) =>
        html`${topic.problem && html`<${Notice} tone="warning" title="Replayed letters count as waiting">${sentence(topic.problem)}<//>`}
          ${topic.causes.length > 0 && html`<${Causes} topic=${topic} chosen=${cause} begin=${begin} />`}
          <${Card} flush title="Letters" hint=${topic.causes.find((of) => of.id === cause)?.reason} actions=${filters}>
            <${Async} of=${page}>
              ${(/** @type {Api<'LetterPage'>} */ data) => html`<${Letters} page=${data} isFirst=${!cursor} begin=${begin} />`}
            <//>
          <//>`}
    <//>
    ${task && html`<${ReplayDialog} name=${name} task=${task} onClose=${() => begin(null)} onChanged=${refresh} />`}
  <//>`;
}

/** @param {{topic: Api<'LetterTopic'>, chosen?: string, begin: (task: Task) => void}} props */
function Causes({ topic, chosen, begin }) {
  const { worker } = useSession();
  /** @type {(import('../../ui/table.js').Column<Api<'LetterCause'>> | false)[]} */
  const columns = [
    {
      label: 'Reason',
      sort: (cause) => cause.reason,
      cell: ({ id, reason }) =>
        html`<button type="button" class="letter-reason" aria-pressed=${id === chosen} onClick=${() => setQuery({ cause: id !== chosen && id, cursor: null })}>
          <${Prose} text=${reason || 'No reason'} />
        </button>`,
    },
    { label: 'Stage', sort: (cause) => cause.stage, cell: (cause) => cause.stage },
    { label: 'Letters', numeric: true, sort: (cause) => cause.letters, cell: (cause) => number(cause.letters) },
    { label: 'Newest', class: 'nowrap', sort: (cause) => cause.newest_ms, cell: (cause) => ago(cause.newest_ms) },
    !worker && {
      label: 'Actions',
      actions: true,
      cell: (cause) =>
        html`<div class="row letter-actions">
          ${cause.stage && html`<${Button} small onClick=${() => begin({ cause })}>Replay<//>`}
          <${Button} small kind="ghost" onClick=${() => begin({ cause, dismiss: true })}>Dismiss<//>
        </div>`,
    },
  ];
  const hint =
    topic.uncounted > 0 && `Of the newest ${count(topic.waiting, 'letter')}. A replay also takes older ones.`;
  return html`<${Card} flush title="Reasons" hint=${hint}>
    <${Table} label="Reasons" columns=${columns} rows=${topic.causes} pageSize=${CAUSES_SHOWN} />
  <//>`;
}

/** @param {{page: Api<'LetterPage'>, isFirst: boolean, begin: (task: Task) => void}} props */
function Letters({ page: { letters, older }, isFirst, begin }) {
  const [open, onOpen] = useState('');
  const note = {
    label: 'Reason',
    cell: (/** @type {Letter} */ { is_done: isDone, error }) =>
      html`${isDone && html`<${Badge} tone="ok">Done<//>${' '}`}${error?.reason ?? 'Not a dead letter'}`,
  };
  /** @param {Letter} letter */
  const detail = (letter) =>
    html`<${Whole} record=${letter.record}>
      ${(/** @type {Api<'TopicRecord'>} */ record) => html`<${Detail} letter=${{ ...letter, record }} begin=${begin} />`}
    <//>`;
  return html`${
    letters.length > 0
      ? html`<${RecordList} label="Letters" rows=${letters} ...${{ open, onOpen, note, detail }} />`
      : html`<${Empty} icon="ok" title=${isFirst && !older ? 'No letter waits' : 'No letters here'} />`
  }
  ${
    (older || !isFirst) &&
    html`<div class="pager">
      <${Button} small icon="left" disabled=${isFirst} onClick=${() => setQuery({ cursor: null })}>Newest<//>
      <${Button} small class="records-next" icon="right" disabled=${!older} onClick=${() => setQuery({ cursor: older })}>Older<//>
    </div>`
  }`;
}

/** @param {{letter: Letter, begin: (task: Task) => void}} props */
function Detail({ letter, begin }) {
  const { record, error, incomplete, is_done: isDone } = letter;
  const { worker } = useSession();
  const origin = error && [
    ['Stage', error.stage],
    ...(error.plugin ? [['Plugin', [error.plugin, error.version].filter(Boolean).join(' ')]] : []),
    [
      'Original',
      error.topic.startsWith('timer:')
        ? 'the output of a timer'
        : html`<a href=${recordHref({ ...record, ...error })}>${error.topic} ${error.partition}/${error.offset}</a>`,
    ],
  ];
  return html`${error && html`<${Notice} tone="danger"><${Prose} text=${error.reason} /><//>`}
    ${incomplete && html`<${Notice} tone="warning">This letter can't be replayed as it is: ${incomplete}.<//>`}
    <${RecordView} record=${record} facts=${[factsOf(record)[0], ...(origin ?? [])]} />
    <div class="row">
      ${!worker && !incomplete && html`<${Button} small icon="undo" onClick=${() => begin({ letter })}>${isDone ? 'Replay again' : 'Replay'}<//>`}
      ${!worker && error && html`<${Button} small icon="edit" onClick=${() => begin({ letter, corrects: true })}>Correct and replay<//>`}
      ${!worker && !isDone && html`<${Button} small icon="check" onClick=${() => begin({ letter, dismiss: true })}>Dismiss<//>`}
      <${CopyLink} record=${record} />
    </div>`;
}
