// Offers the keys and values that can stand at the cursor: from the schema, from the file, and from the cluster's topics.

import { contextAt, entriesOf, keysAt, startsWith } from './outline.js';
import { configSchema, schemasAt } from './schema.js';

/** @typedef {import('./schema.js').Schema} Schema */
/** @typedef {import('./schema.js').Schemas} Schemas */
/** @typedef {import('./outline.js').Entry} Entry */
/** @typedef {{label: string, apply?: string, detail?: string, info?: string, boost?: number}} Option */

/** Only commands replace variables. */
const NOT_FOR_NODES = 'variables';
const TOPIC_KEYS = ['from', 'to', 'topic', 'dead_letter'];

/**
 * @param {Schema[]} found
 * @param {string[]} present
 * @returns {Option[]}
 */
function keyOptions(found, present) {
  const options = found.flatMap(({ properties, required }) =>
    Object.entries(properties ?? {}).map(([key, schema]) => ({
      label: key,
      apply: `${key}: `,
      info: schema?.description,
      ...(Array.isArray(required) && required.includes(key) ? { detail: 'required', boost: 1 } : {}),
    })),
  );
  return options.filter(({ label }) => !present.includes(label));
}

/**
 * @param {Schema[]} found
 * @returns {Option[]}
 */
function choiceOptions(found) {
  return found.flatMap((schema) => {
    const types = [schema.type].flat();
    const isFlag = types.includes('boolean') && !types.includes('object');
    const values = [schema.enum ?? [], schema.const ?? [], isFlag ? [true, false] : []].flat();
    return values.map((value) => ({ label: String(value), info: schema.description }));
  });
}

/**
 * Returns the built-in plugins that fit a section. Their descriptions begin with their role.
 * @param {Schemas} schemas
 * @param {unknown} section
 * @returns {Option[]}
 */
function builtinOptions(schemas, section) {
  const wanted = { sources: 'source', sinks: 'sink', plugins: '' }[String(section)] ?? 'transform';
  return (schemas.pipeline.$defs?.pluginName?.examples ?? []).flatMap((label) => {
    const [, role = '', info] = /^(\w+): (.*)/.exec(configSchema(schemas, label)?.description ?? '') ?? [];
    return role.startsWith(wanted) ? [{ label, detail: role, info }] : [];
  });
}

/**
 * Returns the topics that the file names elsewhere than at `from`.
 * @param {Entry[]} entries
 * @param {number} from
 * @returns {Option[]}
 */
function ownTopics(entries, from) {
  const isTopic = (/** @type {Entry} */ { path }) =>
    !path.includes('config') && TOPIC_KEYS.includes(String(path.findLast((step) => typeof step === 'string')));
  const used = entries.filter((entry) => entry.from !== from && isTopic(entry)).flatMap(({ value }) => value ?? []);
  return [...keysAt(entries, ['topics']), ...used].map((label) => ({ label, detail: 'in this file', boost: 1 }));
}

/**
 * Returns the options for the word that ends at the cursor.
 * @param {{text: string, cursor: number, schemas: Schemas, findTopics: (start: string) => Promise<string[]>}} request
 * @returns {Promise<{from: number, options: Option[]}>}
 */
export async function complete({ text, cursor, schemas, findTopics }) {
  const { path, role, from: start } = contextAt(text, cursor);
  const from = /["']/.test(text.charAt(start)) && start < cursor ? start + 1 : start;
  const entries = entriesOf(text);
  const found = schemasAt(schemas, entries, path);
  const has = (/** @type {string} */ name) => found.some((schema) => schema.$ref === `#/$defs/${name}`);
  /** @type {Option[]} */
  const options = [];
  if (role === 'key' || role === 'item') {
    const others = entries.filter((entry) => entry.from !== start);
    options.push(...keyOptions(found, [...keysAt(others, path), ...(path.length === 0 ? [NOT_FOR_NODES] : [])]));
  }
  if (role === 'value' || role === 'item') {
    options.push(...choiceOptions(found));
    if (has('pluginName')) {
      options.push(...keysAt(entries, ['plugins']).map((label) => ({ label, detail: 'in this file', boost: 1 })));
      options.push(...builtinOptions(schemas, path[0]));
    } else if (startsWith(path, ['plugins']) && (path.length === 2 || (path.length === 3 && path[2] === 'file'))) {
      options.push(...Object.keys(schemas.uploads).map((label) => ({ label, detail: 'uploaded', boost: 1 })));
      options.push(...builtinOptions(schemas, 'plugins'));
    } else if (has('topicName')) {
      const topics = await findTopics(text.slice(from, cursor));
      options.push(...ownTopics(entries, start), ...topics.map((label) => ({ label, detail: 'topic' })));
    }
  }
  const isFirst = (/** @type {Option} */ option, /** @type {number} */ at) =>
    options.findIndex(({ label }) => label === option.label) === at;
  return { from, options: options.filter(isFirst) };
}
