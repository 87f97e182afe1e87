// A subject: its versions, the text of one, and the differences between two.
import { useLoad } from '../../lib/load.js';
import { href, setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Facts, Page, Select } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { LIST_POLL_MS } from '../topics/lists.js';
import { RegisterDialog } from './register.js';
import { formatOf, read, versionOf } from './registry.js';
import { CopySchema, Differences, References, SchemaText, versionHref } from './text.js';

/** @typedef {import('./registry.js').Version} Version */
/** @typedef {{all: number[], live: number[], compatibility?: string}} Outline */

/** @param {string} subject @param {AbortSignal} signal @returns {Promise<Outline>} */
async function outlineOf(subject, signal) {
  const all = await read('/subjects/{subject}/versions', { subject, deleted: true }, signal);
  const [subjects, config] = await Promise.all([
    read('/subjects', { subjectPrefix: subject }, signal),
    read('/config/{subject}', { subject, defaultToGlobal: true }, signal).catch(() => null),
  ]);
  const live = subjects.includes(subject) ? await read('/subjects/{subject}/versions', { subject }, signal) : [];
  return { all, live, compatibility: config?.compatibilityLevel };
}

/** @param {ViewProps} props */
export default function Subject({ params: { subject }, query }) {
  const outline = useLoad((signal) => outlineOf(subject, signal), [subject], { every: LIST_POLL_MS });
  const isDeleted = outline.data?.live.length === 0;
  return html`<${Page}
    title=${subject}
    crumbs=${[['Schemas', href('schemas')]]}
    badges=${isDeleted && html`<${Badge} tone="warning">Deleted<//>`}
  >
    <${Async} of=${outline}>
      ${(/** @type {Outline} */ data) => html`<${Versions} subject=${subject} outline=${data} query=${query} onRegistered=${outline.refresh} />`}
    <//>
  <//>`;
}

/** @param {{subject: string, outline: Outline, query: ViewProps['query'], onRegistered: () => void}} props */
function Versions({ subject, outline: { all, live, compatibility }, query, onRegistered }) {
  const [base, setBase] = useState(/** @type {Version | undefined} */ (undefined));
  const chosen = Number(query.version) || (live.at(-1) ?? all[all.length - 1]);
  const other = Number(query.compare) || 0;
  /** @param {AbortSignal} signal */
  const load = (signal) => Promise.all([chosen, other].filter(Boolean).map((of) => versionOf(subject, of, signal)));
  const versions = useLoad(load, [subject, chosen, other]);
  const others = all.filter((version) => version !== chosen).toReversed();
  const { may } = useSession();
  const register = html`<${Button} small icon="plus" onClick=${() => setBase(versions.data?.[0])}>New version<//>`;
  const actions = html`${
    others.length > 0 &&
    html`<${Select}
      label="Compare with"
      hideLabel
      value=${String(other || '')}
      options=${[['', 'Compare with…'], ...others.map((version) => [String(version), `Compare with version ${version}`])]}
      onChange=${(/** @type {string} */ compare) => setQuery({ version: chosen, compare })}
    />`
  }${versions.data && html`<${CopySchema} schema=${versions.data[0]} />${may.register_schemas && register}`}`;
  /** @param {Version[]} loaded */
  function content(loaded) {
    const [version] = loaded;
    const [before, after] = loaded.toSorted((a, b) => a.version - b.version);
    const facts = [
      ['Format', formatOf(version.schemaType)],
      ['Id', html`<a href=${href('schemas', 'ids', version.id)}>${version.id}</a>`],
      compatibility && ['Compatibility', compatibility],
      Boolean(version.references?.length) && ['References', html`<${References} schema=${version} />`],
    ];
    return html`<div class="stack">
      ${after ? html`<${Differences} before=${before} after=${after} />` : html`<${Facts} items=${facts} /><${SchemaText} schema=${version} />`}
    </div>`;
  }
  const title = other ? `From version ${Math.min(chosen, other)} to ${Math.max(chosen, other)}` : `Version ${chosen}`;
  return html`<div class="schema-versions">
    <nav aria-label="Versions">
      ${all.toReversed().map(
        (version) =>
          html`<a href=${versionHref(subject, version)} aria-current=${version === chosen}>
            Version ${version} ${version === live.at(-1) && html`<${Badge} tone="accent">Latest<//>`}
            ${!live.includes(version) && html`<${Badge}>Deleted<//>`}
          </a>`,
      )}
    </nav>
    <${Card} title=${title} actions=${actions}><${Async} of=${versions}>${content}<//><//>
    ${base && html`<${RegisterDialog} base=${base} onRegistered=${onRegistered} onClose=${() => setBase(undefined)} />`}
  </div>`;
}
