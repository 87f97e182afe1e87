// Looks up the part of the JSON Schema of pipeline files that describes a place in a file.

import { fileOf, keysAt, valueAt } from './outline.js';

/**
 * @typedef {object} Schema
 * @property {string} [$ref]
 * @property {Record<string, Schema>} [$defs]
 * @property {string} [description]
 * @property {string | string[]} [type]
 * @property {Record<string, Schema>} [properties]
 * @property {Schema | boolean} [additionalProperties]
 * @property {string[]} [required]
 * @property {Schema} [items]
 * @property {Schema[]} [anyOf]
 * @property {Schema[]} [oneOf]
 * @property {Schema[]} [allOf]
 * @property {Schema} [if]
 * @property {Schema} [then]
 * @property {Schema} [else]
 * @property {unknown[]} [enum]
 * @property {unknown} [const]
 * @property {string[]} [examples]
 */
/** @typedef {{pipeline: Schema, uploads: Record<string, Schema | undefined>}} Schemas Uploads are by their paths. */

const BUILTIN = 'builtin:';
/** The schema of an uploaded plugin may refer to itself. */
const ALTERNATIVES_MAX = 200;

/**
 * Returns the schemas, and all that they refer to or combine.
 * @param {unknown[]} schemas
 * @param {Schema} root
 * @returns {Schema[]}
 */
function expand(schemas, root) {
  const found = new Set(schemas);
  const objects = [];
  for (const candidate of found) {
    if (typeof candidate !== 'object' || candidate === null || objects.length >= ALTERNATIVES_MAX) continue;
    const schema = /** @type {Schema} */ (candidate);
    objects.push(schema);
    found.add(root.$defs?.[String(schema.$ref).replace('#/$defs/', '')]);
    for (const other of [schema.anyOf, schema.oneOf, schema.allOf].flat()) found.add(other);
  }
  return objects;
}

/**
 * Returns the branch that the keys of a map choose, as `sql` does in a stage. An unfinished map may still get these keys.
 * @param {Schema} schema
 * @param {string[]} keys
 * @param {Schema} root
 */
function branches(schema, keys, root) {
  if (!schema.if || !schema.else) return [];
  const isMet = (/** @type {Schema} */ { required }) => [required ?? []].flat().every((key) => keys.includes(key));
  if (isMet(schema.if)) return [schema.then];
  return expand([schema.else], root).every(isMet) ? [schema.else] : [schema.else, schema.then];
}

/**
 * Returns the schema of a component's `config`.
 * @param {Schemas} schemas
 * @param {string} file
 */
export function configSchema({ pipeline, uploads }, file) {
  return file.startsWith(BUILTIN) ? pipeline.$defs?.[`config-${file.slice(BUILTIN.length)}`] : uploads[file];
}

/**
 * Returns all schemas that the value at a path may have.
 * @param {Schemas} schemas
 * @param {import('./outline.js').Entry[]} entries
 * @param {import('./outline.js').Path} path
 */
export function schemasAt(schemas, entries, path) {
  let root = schemas.pipeline;
  let found = expand([root], root);
  for (const [at, step] of path.entries()) {
    const sibling = (/** @type {string} */ key) => valueAt(entries, [...path.slice(0, at), key]);
    const plugin = step === 'config' && root === schemas.pipeline && (sibling('plugin') ?? sibling('file'));
    if (plugin) {
      root = configSchema(schemas, fileOf(entries, plugin)) ?? {};
      found = expand([root], root);
    } else {
      const child = (/** @type {Schema} */ schema) =>
        typeof step === 'number' ? schema.items : (schema.properties?.[step] ?? schema.additionalProperties);
      found = expand(found.map(child), root);
      const keys = keysAt(entries, path.slice(0, at + 1));
      found = expand([...found, ...found.flatMap((schema) => branches(schema, keys, root))], root);
    }
  }
  return found;
}
