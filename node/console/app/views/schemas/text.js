// Shows the text of a schema, or its differences from another one.
import { count } from '../../lib/format.js';
import { visible } from '../../lib/payload.js';
import { href, withQuery } from '../../lib/router.js';
import { Button, CopyButton } from '../../ui.js';
import { highlighted, isJson } from '../../ui/json-tree.js';
import { html, useMemo, useState } from '../../vendor/preact.js';
import { differences, indented } from './lines.js';

/** @typedef {import('./registry.js').Schema} Schema */
/** @typedef {import('./lines.js').Line} Line */

/** The lines that are shown before the user asks for more, and the unchanged ones around a difference. */
const LINES = 500;
const CONTEXT = 6;

/** @param {string} subject @param {number} version */
export const versionHref = (subject, version) => withQuery(href('schemas', subject), { version });

/** @param {Schema} of */
export const textOf = ({ schema }) => (isJson(schema) ? indented(schema) : schema.trimEnd());

/** Another version of a reference changes a schema, too. @param {Schema} of */
function withReferences(of) {
  const references = (of.references ?? []).map((to) => `// ${to.name}: ${to.subject}, version ${to.version}\n`);
  return references.join('') + textOf(of);
}

/** @param {{schema: Schema}} props */
export function References({ schema: { references = [] } }) {
  return references.map(
    ({ name, subject, version }) =>
      html`<div><code>${name}</code>: <a href=${versionHref(subject, version)}>${subject}, version ${version}</a></div>`,
  );
}

/** @param {{schema: Schema}} props */
export const CopySchema = ({ schema }) => html`<${CopyButton} label="Copy the schema" text=${() => textOf(schema)} />`;

/** @param {{label: string, lines: (Line | number)[], isJson: boolean}} props a number stands for unchanged lines */
function Lines({ label, lines, isJson }) {
  const [shown, setShown] = useState(LINES);
  /** @param {Line | number} line */
  function row(line) {
    if (typeof line === 'number') return html`<div class="schema-gap muted">${count(line, 'unchanged line')}</div>`;
    const tag = { same: 'div', removed: 'del', added: 'ins' }[line.kind];
    const text = visible(line.text);
    return html`<${tag}>${isJson && line.kind === 'same' ? highlighted(text) : text}<//>`;
  }
  return html`<div class="code-block mono schema-text" role="group" aria-label=${label}>${lines.slice(0, shown).map(row)}</div>
    ${
      lines.length > shown &&
      html`<div class="row">
        <${Button} small onClick=${() => setShown(shown * 4)}>Show more<//>
        <span class="muted small">${count(lines.length - shown, 'more line')}</span>
      </div>`
    }`;
}

/** @param {{schema: Schema}} props */
export function SchemaText({ schema }) {
  const lines = useMemo(() => textOf(schema).split(/\r?\n/), [schema]).map((text) => ({ kind: 'same', text }));
  return html`<${Lines} label="Schema" lines=${lines} isJson=${schema.schemaType !== 'PROTOBUF'} />`;
}

/** Replaces the unchanged lines that are far from any change by their number. @param {Line[]} lines */
function folded(lines) {
  /** @type {(Line | number)[]} */
  const kept = [];
  lines.forEach((line, at) => {
    const last = kept.at(-1);
    if (lines.slice(Math.max(at - CONTEXT, 0), at + CONTEXT + 1).some(({ kind }) => kind !== 'same')) kept.push(line);
    else if (typeof last === 'number') kept[kept.length - 1] = last + 1;
    else kept.push(1);
  });
  return kept;
}

/** @param {{before: Schema, after: Schema}} props */
export function Differences({ before, after }) {
  const lines = useMemo(() => differences(withReferences(before), withReferences(after)), [before, after]);
  const [added, removed] = ['added', 'removed'].map((kind) => lines.filter((line) => line.kind === kind).length);
  if (added + removed === 0) return html`<p class="muted">The two versions have the same text.</p>`;
  return html`<p class="muted small" role="status">${count(added, 'line')} added, ${removed} removed</p>
    <${Lines} label="Differences" lines=${folded(lines)} isJson=${after.schemaType !== 'PROTOBUF'} />`;
}
