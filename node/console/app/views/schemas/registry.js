// The client of the schema registry. It has Confluent's API, which the OpenAPI document does not describe.
import { ApiError, request } from '../../lib/api.js';

/**
 * @typedef {object} Schema
 * @property {string} schema
 * @property {string} [schemaType] absent for Avro
 * @property {{name: string, subject: string, version: number}[]} [references]
 */
/** @typedef {Schema & {subject: string, version: number, id: number}} Version */
/** @typedef {{key?: Version, value?: Version}} TopicSchemas */

/** @type {Record<string, string>} */
export const FORMATS = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' };

export const formatOf = (type = 'AVRO') => FORMATS[type] ?? type;

/** @param {string} path @param {ApiParameters} [parameters] @param {AbortSignal} [signal] @returns {Promise<any>} */
export async function read(path, parameters, signal) {
  return (await request('GET', `/registry${path}`, parameters, { signal })).json();
}

/** @param {string} subject @param {Schema} body @returns {Promise<Version>} */
export async function register(subject, body) {
  return (await request('POST', '/registry/subjects/{subject}/versions', { subject }, { body })).json();
}

/**
 * Also finds a version that is soft-deleted, if it is named by its number.
 * @param {string} subject @param {string | number} version @param {AbortSignal} [signal] @returns {Promise<Version>}
 */
export const versionOf = (subject, version, signal) =>
  read('/subjects/{subject}/versions/{version}', { subject, version, deleted: version !== 'latest' }, signal);

/** Returns the latest schemas of a topic's keys and values. @param {string} topic @param {AbortSignal} [signal] */
export async function schemasOf(topic, signal) {
  /** @type {string[]} */
  const subjects = await read('/subjects', { subjectPrefix: `${topic}-` }, signal).catch((error) => {
    if (error instanceof ApiError && (error.status === 403 || error.status === 404)) return [];
    throw error;
  });
  const latest = (/** @type {string} */ subject) =>
    subjects.includes(subject) ? versionOf(subject, 'latest', signal) : undefined;
  const [key, value] = await Promise.all([latest(`${topic}-key`), latest(`${topic}-value`)]);
  return /** @type {TopicSchemas} */ ({ key, value });
}
