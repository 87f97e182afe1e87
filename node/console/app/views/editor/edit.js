// The view that edits the text of a pipeline, or of a new one.
import { get, post } from '../../lib/api.js';
import { count, sentence } from '../../lib/format.js';
import { useAction, useAwaited, useGet, useLoad, useTimeout } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Confirm, Empty, Notice, Page, PipelinePage, Prose, toast } from '../../ui.js';
import { html, useEffect, useMemo, useRef, useState } from '../../vendor/preact.js';
import { Code, ProblemList } from './code.js';
import { complete } from './completion.js';
import { downloadText, pluginsOf, useDraft, withNewlines } from './draft.js';
import { entriesOf, valueAt } from './outline.js';
import { isError } from './problems.js';
import { ReviewDialog } from './review.js';
import { SAMPLES, TEMPLATE } from './template.js';
import { Trial } from './trial.js';
import { FileButton, upload } from './upload.js';

/** The name of the file of a pipeline that was made here. */
const OWN_FILE = 'console';
/** The demo's file exists only in the node. */
const DEMO_FILE = 'millstream-demo.yaml';
const CHECK_DELAY_MS = 300;

/** @typedef {import('./draft.js').Draft} Draft */

/** @param {ViewProps} props */
export default function EditorView({ params: { pipeline } }) {
  const [draft, setDraft] = useDraft(pipeline);
  const loaded = useGet(pipeline === undefined ? null : '/v1/pipelines/{pipeline}/file', { pipeline });
  const { may, login } = useSession();
  // Without logins, only a node of `millstream run` refuses the file.
  if (login === 'none' && loaded.error?.status === 403) {
    return html`<${PipelinePage} name=${pipeline} tab="edit">
      <${Empty} icon="code" title="Edit this pipeline in its file">
        <code>millstream run</code> has started it. Change the file, and run the command again.
      <//>
    <//>`;
  }
  if (!may.alter_pipelines) return html`<${ReadOnly} ...${{ pipeline, loaded }} />`;
  // The unsaved text of a deleted pipeline is still shown.
  if (pipeline === undefined || loaded.data || (draft && loaded.error?.status === 404)) {
    return html`<${Editor} applied=${loaded.data} reload=${loaded.refresh} ...${{ pipeline, draft, setDraft }} />`;
  }
  return html`<${PipelinePage} name=${pipeline} tab="edit"><${Async} of=${loaded}>${() => null}<//><//>`;
}

/** @param {{pipeline?: string, loaded: import('../../lib/load.js').Loaded<Api<'AppliedFile'>>}} props */
function ReadOnly({ pipeline, loaded }) {
  if (pipeline === undefined) {
    return html`<${Page} title="New pipeline"><${Empty} icon="lock" title="You may not create pipelines">That needs ALTER on the pipeline.<//><//>`;
  }
  const show = (/** @type {Api<'AppliedFile'>} */ { text }) =>
    html`<p class="muted">To change this text, you need ALTER on the pipeline.</p><pre class="code-block">${text}</pre>`;
  return html`<${PipelinePage} name=${pipeline} tab="edit"><${Async} of=${loaded}>${show}<//><//>`;
}

/** Returns the function that completes words. It waits for the schemas. @param {Record<string, string>} components */
function useCompletion(components) {
  const pipeline = /** @type {import('./schema.js').Schema | undefined} */ (useGet('/v1/pipeline-schema').data);
  /** @param {AbortSignal} signal */
  async function loadUploads(signal) {
    const schemas = [];
    for (const [path, sha256] of Object.entries(components)) {
      const inspected = await get('/v1/plugins/{sha256}', { sha256 }, { signal }).catch(() => undefined);
      schemas.push([path, inspected?.config_schema]);
    }
    return Object.fromEntries(schemas);
  }
  const uploads = useLoad(loadUploads, [components]).data;
  const loaded = useAwaited(pipeline && uploads && { pipeline, uploads });
  const findTopics = (/** @type {string} */ search) =>
    get('/v1/topic-list', { search, limit: 50 }).then(
      ({ topics }) => topics.map(({ name }) => name),
      () => [],
    );
  return async (/** @type {string} */ text, /** @type {number} */ cursor) =>
    complete({ text, cursor, schemas: await loaded(), findTopics });
}

/**
 * @param {{pipeline?: string, applied?: Api<'AppliedFile'>, reload: () => void, draft: Draft | null,
 *   setDraft: (draft: Draft | null) => void}} props
 */
function Editor({ pipeline, applied, reload, draft, setDraft }) {
  const original = useMemo(() => withNewlines(applied?.text ?? TEMPLATE), [applied]);
  const current = draft ?? { text: original, base: original, uploads: {} };
  const { text, uploads } = current;
  const [cursor, setCursor] = useState(0);
  const [dialog, setDialog] = useState('');
  const reveal = useRef(/** @type {((problem: Api<'FileProblem'>) => void) | null} */ (null));
  const components = { ...applied?.plugins, ...applied?.deployed, ...uploads };
  const [settled, setSettled] = useState(text);
  useTimeout(() => setSettled(text), CHECK_DELAY_MS, [text]);
  const file = { file: applied?.file ?? OWN_FILE, text: settled, plugins: pluginsOf(settled, components) };
  const check = useLoad(
    async (signal) => ({ file, problems: await post('/v1/pipelines/validate', {}, file, { signal }) }),
    [file],
    { keep: true },
  );
  const problems = check.data?.file.text === text && !check.loading ? check.data.problems : undefined;

  /** @param {Partial<Draft>} changes */
  function edit(changes) {
    const next = { ...current, ...changes };
    setDraft(next.text === original && Object.keys(next.uploads).length === 0 ? null : next);
  }
  // A draft outlives the request that has started its build.
  const isApplied =
    text === original && Object.entries(uploads).every(([path, sha256]) => applied?.plugins[path] === sha256);
  useEffect(() => void (draft && isApplied && setDraft(null)), [applied]);
  const adding = useAction(async (/** @type {File[]} */ files) => {
    const { name, sha256 } = await upload(files);
    const named = entriesOf(text).filter(({ path }) => path[0] === 'plugins');
    const path = named.find(({ value }) => value?.split('/').at(-1) === name)?.value;
    latestEdit.current({ uploads: { ...uploads, [path ?? name]: sha256 } });
    toast(path ? `${path} is replaced when you apply` : `Uploaded. Name it under plugins, like \`mine: ${name}\``);
  });
  const latestEdit = useRef(edit);
  latestEdit.current = edit;
  useEffect(() => void (adding.error && toast(adding.error)), [adding.error]);

  const close = () => setDialog('');
  const save = () => downloadText(valueAt(entriesOf(text), ['pipeline']) ?? 'pipeline', text);
  const actions = html`${draft && html`<${Button} kind="ghost" onClick=${() => setDialog('discard')}>Discard<//>`}
    <${Button} kind="primary" icon="check" onClick=${() => setDialog('review')}>Review and apply<//>`;
  const frame = { fill: true, actions, badges: draft && html`<${Badge} tone="warning">Not applied<//>` };
  const content = html`<${Origin} applied=${applied} isOutdated=${applied && current.base !== original} />
    <div class="editor">
      <section class="card editor-text" aria-label="Editor">
        <header class="editor-bar">
          <${CheckState} problems=${problems} failed=${Boolean(check.error)} />
          <${FileButton} small kind="ghost" busy=${adding.busy} onFiles=${adding.run}>Add a plugin<//>
          <${Button} small kind="ghost" icon="download" label="Download the text" onClick=${save} />
        </header>
        <${Code} ...${{ text, problems, reveal }} complete=${useCompletion(components)} onCursor=${setCursor}
          onChange=${(/** @type {string} */ next) => edit({ text: next })} onSubmit=${() => setDialog('review')} />
        <${ProblemList} problems=${check.data?.problems} error=${check.error} reveal=${reveal} />
        <footer class="editor-keys muted small"><kbd>Ctrl+Space</kbd> completes, <kbd>Ctrl+]</kbd> indents, <kbd>Ctrl+Enter</kbd> shows the plan.</footer>
      </section>
      <${Trial} ...${{ text, cursor }} checked=${check.data} isRefused=${Boolean(check.error)} samples=${pipeline === undefined ? SAMPLES : ''} />
    </div>
    ${dialog === 'review' && html`<${ReviewDialog} file=${file.file} draft=${current} ...${{ pipeline, setDraft, reload }} onClose=${close} />`}
    ${
      dialog === 'discard' &&
      html`<${Confirm} title="Discard your changes?" action="Discard" onConfirm=${async () => setDraft(null)} onClose=${close}>
      <p>The editor returns to ${applied ? `the applied text of ${pipeline}` : 'the template'}.</p>
    <//>`
    }`;
  return pipeline === undefined
    ? html`<${Page} title="New pipeline" crumbs=${[['Pipelines', href('pipelines')]]} ...${frame}>${content}<//>`
    : html`<${PipelinePage} name=${pipeline} tab="edit" ...${frame}>${content}<//>`;
}

/** @param {{applied?: Api<'AppliedFile'>, isOutdated?: boolean}} props */
function Origin({ applied, isOutdated }) {
  if (!applied) return null;
  return html`${applied.warnings.map((text) => html`<${Notice} tone="warning"><${Prose} text=${sentence(text)} /><//>`)}
  ${isOutdated && html`<${Notice} tone="warning">Somebody has applied another text since you began. You see their changes before you apply yours.<//>`}
  ${
    ![OWN_FILE, DEMO_FILE].includes(applied.file) &&
    html`<p class="muted small editor-origin">
    Applied from <code>${applied.file}</code>, with its variables filled in. Change that file, too: when a command or a watched directory applies it again, it replaces this text.
  </p>`
  }`;
}

/** @param {{problems?: Api<'FileProblem'>[], failed: boolean}} props */
function CheckState({ problems, failed }) {
  const errors = problems?.filter(isError).length ?? 0;
  const warnings = (problems?.length ?? 0) - errors;
  return html`<p class="row grow" role="status">
    ${!problems && html`<span class="muted small">${failed ? 'Not checked' : 'Checking…'}</span>`}
    ${problems?.length === 0 && html`<${Badge} dot tone="ok">No problems<//>`}
    ${errors > 0 && html`<${Badge} dot tone="danger">${count(errors, 'error')}<//>`}
    ${warnings > 0 && html`<${Badge} dot tone="warning">${count(warnings, 'warning')}<//>`}
  </p>`;
}
