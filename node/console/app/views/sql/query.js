// The view that asks a SQL query once, and turns it into a pipeline.
import { ApiError, post } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { navigate } from '../../lib/router.js';
import { queryName, useSession } from '../../lib/session.js';
import { store, stored } from '../../lib/storage.js';
import { Button, Card, Checkbox, Dialog, Empty, Input, Loading, Notice, Page, Table } from '../../ui.js';
import { html, useEffect, useMemo, useRef, useState } from '../../vendor/preact.js';
import { Code, ProblemList } from '../editor/code.js';
import { useDraft } from '../editor/draft.js';
import { Topics, useCompletion } from './topics.js';

const PAGE_ROWS = 100;

/** @typedef {import('./topics.js').Tables} Tables */
/** @typedef {{sql?: string, isRunning?: boolean, result?: Api<'SqlResult'>, error?: Error}} Answer */

/** The node ends a query when its request is aborted: by the next one, by `stop`, or by leaving the view. */
function useQuery() {
  const [answer, setAnswer] = useState(/** @type {Answer} */ ({}));
  const running = useRef(new AbortController());
  useEffect(() => () => running.current.abort(), []);
  function stop() {
    running.current.abort();
    setAnswer({});
  }
  /** @param {string} sql @param {boolean} skip_errors @param {Tables} tables */
  async function ask(sql, skip_errors, tables) {
    const inputs = Object.fromEntries(Object.entries(tables).map(([name, is_table]) => [name, { is_table }]));
    running.current.abort();
    running.current = new AbortController();
    const { signal } = running.current;
    setAnswer({ isRunning: true });
    const outcome = await post('/v1/sql', {}, { sql, skip_errors, inputs }, { signal }).then(
      (result) => ({ result }),
      (error) => ({ error }),
    );
    if (!signal.aborted) setAnswer({ sql, ...outcome });
  }
  return { answer, ask, stop };
}

export default function QueryView() {
  const { may } = useSession();
  const [text, setText] = useState(() => stored(queryName()) ?? '');
  const [skips, setSkips] = useState(false);
  const [tables, setTables] = useState(/** @type {Tables} */ ({}));
  const [isSaving, setSaving] = useState(false);
  const { answer, ask, stop } = useQuery();
  const reveal = useRef(null);
  const insert = useRef(/** @type {((text: string) => void) | null} */ (null));
  const { result, error } = answer;
  const problems = useMemo(
    () => (error instanceof ApiError ? error.problems : (result?.warnings ?? [])),
    [result, error],
  );
  const isEmpty = text.trim() === '';
  const run = () => isEmpty || ask(text, skips, tables);
  /** @param {string} next */
  function edit(next) {
    store(queryName(), next || null);
    setText(next);
  }
  const actions =
    may.alter_pipelines &&
    html`<${Button} icon="pipeline" disabled=${isEmpty} onClick=${() => setSaving(true)}>Save as a pipeline<//>`;
  return html`<${Page} title="SQL" hint="Ask topics once, in PostgreSQL's dialect. Nothing is stored." actions=${actions}>
    <div class="editor sql-editor">
      <section class="card" aria-label="Editor">
        <header class="editor-bar">
          <span class="grow"><${Checkbox} label="Skip failing rows" checked=${skips} onChange=${setSkips} /></span>
          ${answer.isRunning && html`<${Button} small icon="stop" onClick=${stop}>Stop<//>`}
          <${Button} small kind="primary" icon="play" busy=${answer.isRunning} disabled=${isEmpty} onClick=${run}>Run<//>
        </header>
        <${Code} isQuery ...${{ text, reveal, insert }} problems=${answer.sql === text ? problems : []}
          complete=${useCompletion()} onChange=${edit} onSubmit=${run} />
        <${ProblemList} ...${{ problems, reveal }} error=${problems.length === 0 ? error : undefined} />
        <footer class="editor-keys muted small"><kbd>Ctrl+Space</kbd> completes, <kbd>Ctrl+Enter</kbd> runs the query.</footer>
      </section>
      <${Topics} ...${{ isEmpty, tables, setTables }} onPick=${(/** @type {string} */ picked) => insert.current?.(picked)} />
    </div>
    ${answer.isRunning && html`<${Card}><${Loading} /><//>`}
    ${result && html`<${Result} result=${result} />`}
    ${isSaving && html`<${SaveDialog} sql=${text} tables=${tables} onClose=${() => setSaving(false)} />`}
  <//>`;
}

/** @param {{result: Api<'SqlResult'>}} props */
function Result({ result: { columns, rows, is_cut, records_read } }) {
  const shown = columns.map(({ name, is_number }, at) => ({
    label: name,
    numeric: is_number,
    cell: (/** @type {(string | null)[]} */ row) =>
      row[at] === null ? html`<i class="muted">NULL</i>` : html`<bdi class="sql-value">${row[at]}</bdi>`,
  }));
  const hint = is_cut
    ? html`The first ${count(rows.length, 'row')}. <code>millstream sql</code> prints all.`
    : `${count(rows.length, 'row')} from ${count(records_read, 'record')}`;
  const empty = html`<${Empty} icon="table" title="No rows" />`;
  return html`<${Card} flush title="Result" hint=${hint}>
    ${shown.length > 0 && html`<${Table} label="Result" columns=${shown} pageSize=${PAGE_ROWS} ...${{ rows, empty }} />`}
  <//>`;
}

/** @param {{sql: string, tables: Tables, onClose: () => void}} props */
function SaveDialog({ sql, tables, onClose }) {
  const [name, setName] = useState('');
  const [draft, setDraft] = useDraft(undefined);
  async function open() {
    const { text } = await post('/v1/sql/pipeline', {}, { sql, tables, name: name.trim() });
    setDraft({ text, base: '', uploads: {} });
    navigate('#/pipelines/+');
  }
  return html`<${Dialog} title="Save as a pipeline" action="Open in the editor" disabled=${!name.trim()} onSubmit=${open} onClose=${onClose}>
    <${Input} label="Name" mono hint="Of the pipeline, and of the topic in which it keeps the result up to date." value=${name} onChange=${setName} />
    ${draft && html`<${Notice} tone="warning">This replaces your text of a new pipeline, which you have not applied.<//>`}
  <//>`;
}
