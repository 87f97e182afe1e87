// The interfaces that a component asks for, and the dialog that grants them to a version that waits.
import { post } from '../../lib/api.js';
import { Badge, Dialog, Facts, TextArea } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { change } from './change.js';

/** @type {Record<string, string>} */
const NEEDS = {
  secrets: 'Reads secrets',
  files: 'Reads files',
  directories: 'Uses directories',
  http: 'Sends HTTP requests',
  tcp: 'Opens TCP connections',
  consumer: 'Reads topics by itself',
  producer: 'Writes topics by itself',
  positions: 'Stores its position',
};

/** @typedef {{key: keyof Api<'Grants'>, need: string, label: string, example: string}} Kind */
/** @type {Kind[]} An example with `=` stands for paths by their names. */
const KINDS = [
  { key: 'secrets', need: 'secrets', label: 'Secrets', example: 'NAME' },
  { key: 'files', need: 'files', label: 'Files', example: 'NAME=PATH' },
  { key: 'read', need: 'directories', label: 'Directories to read', example: 'NAME=PATH' },
  { key: 'write', need: 'directories', label: 'Directories to write', example: 'NAME=PATH' },
  { key: 'http', need: 'http', label: 'Hosts', example: 'https://HOST' },
  { key: 's3', need: 'http', label: 'Folders in S3', example: 's3://BUCKET/PREFIX' },
  { key: 'tcp', need: 'tcp', label: 'Ports', example: 'HOST:PORT' },
  { key: 'subjects', need: 'schemas', label: 'Subjects', example: 'NAME' },
];

/** Returns the grants that serve a need, or all. @param {Api<'Grants'>} grants @param {string} [need] */
export function grantTexts(grants, need) {
  return KINDS.filter((kind) => !need || kind.need === need).flatMap(({ key }) => {
    const granted = grants[key] ?? [];
    return Array.isArray(granted) ? granted : Object.entries(granted).map((pair) => pair.join('='));
  });
}

/** @param {string[]} needs */
export const needsText = (needs) =>
  needs.map((need) => (NEEDS[need] ?? need).replace(/^./, (first) => first.toLowerCase())).join(' and ');

/** @param {{needs: string[], grants: Api<'Grants'>}} props */
export function Needs({ needs, grants }) {
  if (needs.length === 0) return html`<p class="muted">Nothing. It can't reach files, secrets or the network.</p>`;
  /** @param {string} need */
  function state(need) {
    if (!KINDS.some((kind) => kind.need === need))
      return html`<span class="muted">As its place in the pipeline allows</span>`;
    const granted = grantTexts(grants, need);
    if (granted.length > 0) return html`<${Badge} tone="ok">Granted<//> ${granted.join(', ')}`;
    // Requests may need secrets to log in, but each secret must still be granted by its name.
    if (need === 'secrets' && (grants.http?.length || grants.tcp?.length || grants.s3?.length))
      return html`<span class="muted">None is granted</span>`;
    return html`<${Badge} tone="warning">Needs approval<//>`;
  }
  return html`<${Facts} items=${needs.map((need) => [NEEDS[need] ?? need, state(need)])} />`;
}

/** @param {Kind} kind @param {string} text */
function parse({ label, example }, text) {
  const lines = text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean);
  if (!example.includes('=')) return lines;
  const pair = (/** @type {string} */ line) => {
    const [, name, path] = /^([^=]+?) *= *(.+)$/.exec(line) ?? [];
    if (!name) throw new Error(`${label}: write ${example} in place of "${line}"`);
    return [name, path];
  };
  return Object.fromEntries(lines.map(pair));
}

/**
 * @param {{pipeline: string, plugin: string, waiting: Api<'WaitingVersion'>, onClose: () => void,
 *   onChanged?: () => void}} props
 */
export function ApproveDialog({ pipeline, plugin, waiting: newest, onClose, onChanged }) {
  // If a newer version arrives meanwhile, the node refuses the approval of this one.
  const [waiting] = useState(newest);
  const [texts, setTexts] = useState(/** @type {Record<string, string>} */ ({}));
  const logsIn = waiting.needs.includes('http') || waiting.needs.includes('tcp');
  const kinds = KINDS.filter(({ need }) => waiting.needs.includes(need) || (need === 'secrets' && logsIn));
  async function approve() {
    const grants = Object.fromEntries(kinds.map((kind) => [kind.key, parse(kind, texts[kind.key] ?? '')]));
    const body = { version: waiting.number, grants };
    const answer = post('/v1/pipelines/{pipeline}/plugins/{plugin}/approve', { pipeline, plugin }, body);
    await change(`Approved version ${waiting.number} of ${plugin}`, answer, onChanged);
  }
  const where = waiting.partitions ? `partitions ${waiting.partitions.join(', ')}` : 'all partitions';
  return html`<${Dialog} title="Approve version ${waiting.number} of ${plugin}" action="Approve and run" onSubmit=${approve} onClose=${onClose}>
    <p>The component <code>${waiting.sha256.slice(0, 12)}</code> ${needsText(waiting.needs)}. It gets only what you name here, and then runs on ${where}.</p>
    ${kinds.map(
      ({ key, label, example }) =>
        html`<${TextArea} mono rows="2" label=${label} placeholder=${example} hint="One in each line" value=${texts[key] ?? ''}
          onChange=${(/** @type {string} */ text) => setTexts({ ...texts, [key]: text })} />`,
    )}
    <p class="muted">An approval lasts until the pipeline is applied again, so add these grants to its text, too.</p>
  <//>`;
}
