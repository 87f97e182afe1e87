// The records on which a stage is tried: the newest of a topic, or those that the user has typed.
import { get } from '../../lib/api.js';

const NEWEST = 10;
const TYPED_MAX = 100;
/** A request may have 2 MiB, and the pipeline's text is in it, too. */
const JSON_BYTES_MAX = 1536 * 1024;

/** @typedef {ApiBody<'post', '/v1/trials'>['records'][number]} Sample */

/**
 * Returns the newest records of a topic, and the number of those that a trial can't take.
 * @param {string} name @param {AbortSignal} signal
 */
export async function newestRecords(name, signal) {
  /** @type {Sample[]} */
  const records = [];
  const { topics, total } = await get('/v1/topic-list', { search: name, limit: 50 }, { signal });
  // The pipeline may create the topic when it is applied.
  if (total <= topics.length && !topics.some((topic) => topic.name === name)) return { records, leftOut: 0 };
  const page = await get('/v1/topics/{name}/records', { name, limit: NEWEST }, { signal });
  let room = JSON_BYTES_MAX;
  for (const listed of page.records) {
    const { partition, offset, cut } = listed;
    if (cut && cut.key_bytes + cut.value_bytes > room) continue;
    const whole = cut
      ? await get('/v1/topics/{name}/records/{partition}/{offset}', { name, partition, offset }, { signal })
      : listed;
    const sample = { ...whole, key_decoded: undefined, value_decoded: undefined };
    const size = new Blob([JSON.stringify(sample)]).size;
    if (size > room || whole.cut || whole.headers.some((header) => 'key_base64' in header)) continue;
    room -= size;
    records.push(/** @type {Sample} */ (sample));
  }
  return { records, leftOut: page.records.length - records.length };
}

/** Each line is the value of a record. @param {string} text @param {string | undefined} topic @returns {Sample[]} */
export function typedRecords(text, topic) {
  const lines = text.split('\n').filter((line) => line.trim() !== '');
  return lines.slice(0, TYPED_MAX).map((value, offset) => /** @type {Sample} */ ({ topic, offset, value }));
}
