// Finds the stage that the cursor is in, so that it can be tried on records.
import { contextAt, entriesOf, fileOf, startsWith } from './outline.js';

/**
 * @typedef {object} Place
 * @property {string} section
 * @property {string} stage a stage, an ingest or a view
 * @property {string[]} topics its inputs
 * @property {string[]} plugins its chain
 * @property {number} index the plugin of the chain that the cursor is in
 */

const SECTIONS = ['stages', 'ingests', 'views'];

/** @param {import('./outline.js').Entry[]} entries */
function stagesOf(entries) {
  /** @type {Map<string, Place>} */
  const stages = new Map();
  for (const { path, value } of entries) {
    const [section, stage, key, , inner] = path.map(String);
    if (value === undefined || !SECTIONS.includes(section) || path.length < 3) continue;
    const place = stages.get(stage) ?? { section, stage, topics: [], plugins: [], index: 0 };
    stages.set(stage, place);
    if (key === 'from' || key === 'topic') place.topics.push(value);
    if (key === 'plugin' || (key === 'plugins' && (path.length < 5 || inner === 'plugin'))) place.plugins.push(value);
  }
  return [...stages.values()];
}

/**
 * Returns the stage under the cursor, or the first that uses the plugin under it. Elsewhere in the file, it returns the
 * stage `before`, or else the first with builtin:jq.
 * @param {string} text @param {number} cursor @param {Place | undefined} before
 * @returns {Place | undefined}
 */
export function placeAt(text, cursor, before) {
  const entries = entriesOf(text);
  const stages = stagesOf(entries);
  const lineEnd = text.indexOf('\n', cursor);
  const paths = [cursor, lineEnd < 0 ? text.length : lineEnd].map((at) => contextAt(text, at).path);
  const path = paths.reduce((one, other) => (other.length > one.length ? other : one));
  const isUnder = (/** @type {string} */ plugin) => startsWith(path, ['plugins', plugin]);
  const isJq = (/** @type {string} */ plugin) => fileOf(entries, plugin) === 'builtin:jq';
  const own = stages.find(({ section, stage }) => startsWith(path, [section, stage]));
  if (own && path[2] === 'plugins' && typeof path[3] === 'number') {
    return { ...own, index: Math.max(Math.min(path[3], own.plugins.length - 1), 0) };
  }
  const user = stages.find(({ plugins }) => plugins.some(isUnder));
  if (user) return { ...user, index: user.plugins.findIndex(isUnder) };
  const place =
    own ??
    stages.find(({ stage }) => stage === before?.stage) ??
    stages.find(({ plugins }) => plugins.some(isJq)) ??
    stages[0];
  const keepsIndex = before && place?.stage === before.stage && before.index < place.plugins.length;
  return place && { ...place, index: keepsIndex ? before.index : 0 };
}
