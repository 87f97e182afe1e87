// The names of topics and columns for a query: a list to pick from, and completion.
import { get } from '../../lib/api.js';
import { useGet } from '../../lib/load.js';
import { Async, Icon, SearchBox, Select } from '../../ui.js';
import { html, useRef, useState } from '../../vendor/preact.js';

const TOPICS_MAX = 50;
const KINDS = [
  ['', 'Read as detected'],
  ['false', 'Read as events'],
  ['true', 'Read as a table'],
];
/** Keywords that are likely as names. */
const RESERVED = new Set(
  `all and any array as asc both by case cast check column cross default desc distinct else end except false fetch for from
  full group having in inner interval into is join left like limit not null offset on only or order right select session
  table then to top true union user using values when where window with`.split(/\s+/),
);

/** Quotes a name if SQL needs that. @param {string} name @param {string[]} parts a topic's parts between its dots */
function quoted(name, parts = [name]) {
  const isPlain = parts.every((part) => /^[a-z_][a-z\d_]*$/.test(part) && !RESERVED.has(part));
  return isPlain ? name : `"${name.replaceAll('"', '""')}"`;
}
const quotedTopic = (/** @type {string} */ name) => quoted(name, name.split('.'));

/** Returns the function that completes topics after FROM and JOIN, and elsewhere the columns of those topics. */
export function useCompletion() {
  const known = useRef(/** @type {Map<string, Promise<Api<'SqlColumn'>[]>>} */ (new Map())).current;
  const find = (/** @type {string} */ search) =>
    get('/v1/topic-list', { search, limit: TOPICS_MAX }).then(
      ({ topics }) => topics.map(({ name }) => name),
      () => [''],
    );
  /** The name may also be that of a WITH. @param {string} name */
  async function load(name) {
    return (await find(name)).includes(name) ? (await get('/v1/topics/{name}/columns', { name })).columns : [];
  }
  return async (/** @type {string} */ text, /** @type {number} */ cursor) => {
    const before = text.slice(Math.max(cursor - 300, 0), cursor);
    const topic = /\b(?:from|join)\s+([\w.-]*)$/i.exec(before)?.[1];
    if (topic !== undefined) {
      const options = (await find(topic)).filter(Boolean).map((name) => ({ label: quotedTopic(name) }));
      return { from: cursor - topic.length, options };
    }
    const names = [...text.matchAll(/\b(?:from|join)\s+"?([\w.-]+)/gi)].map(([, name]) => name);
    names.forEach(
      (name) =>
        known.has(name) ||
        known.set(
          name,
          load(name).catch(() => []),
        ),
    );
    const word = /\w*$/.exec(before)?.[0] ?? '';
    const columns = (await Promise.all([...new Set(names)].map((name) => known.get(name) ?? []))).flat();
    // Enter after a keyword or an alias must begin a new line.
    const isOffered = word.length !== 1 && !RESERVED.has(word.toLowerCase());
    const fitting = columns.filter(({ name }) => isOffered && name.toLowerCase().startsWith(word.toLowerCase()));
    return {
      from: cursor - word.length,
      options: fitting.map(({ name, type }) => ({ label: quoted(name), detail: type })),
    };
  };
}

/** @typedef {Record<string, boolean>} Tables the user's choices: true to read a topic as a table, false as events */

/**
 * In an empty editor, a topic begins a query.
 * @param {{isEmpty: boolean, tables: Tables, setTables: (tables: Tables) => void, onPick: (text: string) => void}} props
 */
export function Topics({ isEmpty, tables, setTables, onPick }) {
  const [search, setSearch] = useState('');
  const [open, setOpen] = useState('');
  const list = useGet('/v1/topic-list', { search, limit: TOPICS_MAX }, { keep: true });
  /** @param {string} name */
  function pick(name) {
    setOpen(name);
    onPick(`${isEmpty ? 'SELECT * FROM ' : ''}${quotedTopic(name)}`);
  }
  /** @param {string} choice */
  function choose(choice) {
    const others = Object.entries(tables).filter(([name]) => name !== open);
    setTables(Object.fromEntries(choice ? [...others, [open, choice === 'true']] : others));
  }
  const details = html`<div class="sql-columns">
    <${Columns} name=${open} onPick=${onPick} />
    <${Select} label="Read as" hideLabel options=${KINDS} value=${Object.hasOwn(tables, open) ? String(tables[open]) : ''} onChange=${choose} />
  </div>`;
  const item = (/** @type {{name: string}} */ { name }) => html`<li key=${name}>
    <div class="sql-name">
      <button type="button" aria-label="Columns of ${name}" aria-expanded=${open === name} onClick=${() => setOpen(open === name ? '' : name)}>
        <${Icon} name=${open === name ? 'down' : 'right'} size=${12} />
      </button>
      <button type="button" class="grow truncate" onClick=${() => pick(name)}>${name}</button>
    </div>
    ${open === name && details}
  </li>`;
  const show = (/** @type {Api<'TopicList'>} */ { topics, total }) => html`<ul>${topics.map(item)}</ul>
    ${total === 0 && html`<p class="muted">No topics</p>`}
    ${total > topics.length && html`<p class="muted">Search to find the others.</p>`}`;
  return html`<section class="card" aria-label="Topics">
    <header class="editor-bar"><${SearchBox} label="Search topics" value=${search} onChange=${setSearch} /></header>
    <div class="sql-topics"><${Async} of=${list}>${show}<//></div>
  </section>`;
}

/** @param {{name: string, onPick: (text: string) => void}} props */
function Columns({ name, onPick }) {
  const item = (/** @type {Api<'SqlColumn'>} */ column) => html`<li class="sql-name">
    <button type="button" class="grow truncate" onClick=${() => onPick(quoted(column.name))}>${column.name}</button>
    <span class="muted truncate">${column.type}</span>
  </li>`;
  const show = (
    /** @type {Api<'SqlColumns'>} */ { columns, is_table, is_inferred },
  ) => html`<ul>${columns.map(item)}</ul>
    <p class="muted">${is_table ? 'A table' : 'Events'}${is_inferred && ', with inferred columns'}</p>`;
  return html`<${Async} of=${useGet('/v1/topics/{name}/columns', { name })} rows=${2}>${show}<//>`;
}
