// The thing that an action changes: a whole pipeline, or one of its stages.
import { post } from '../../lib/api.js';

/**
 * @typedef {object} Target
 * @property {string} pipeline
 * @property {string} [stage]
 * @property {Api<'Stage'>[]} stages the status of the parts that can be paused
 * @property {() => void} [onChanged]
 */

/** @param {Target} target */
export const nameOf = ({ pipeline, stage }) => (stage === undefined ? pipeline : `${pipeline}/${stage}`);

/** @param {{stage: string}[]} stages */
export const namesOf = (stages) => stages.map(({ stage }) => stage).join(', ');

/** @param {Api<'Stage'>} stage */
export const isPaused = (stage) => stage.state === 'paused';

/** @param {Api<'Stage'>} stage */
export const hasState = (stage) => (stage.state_partitions?.length ?? 0) > 0;

/**
 * @template {'pause' | 'resume' | 'flush' | 'reset'} V
 * @param {Target} target @param {V} verb @param {ApiBody<'post', '/v1/pipelines/{pipeline}/reset'>} [body]
 * @returns {Promise<ApiAnswer<'post', `/v1/pipelines/{pipeline}/${V}`>>}
 */
export function send({ pipeline, stage }, verb, body) {
  const path = `/v1/pipelines/{pipeline}/${stage === undefined ? '' : 'stages/{stage}/'}${verb}`;
  return post(/** @type {never} */ (path), { pipeline, stage }, /** @type {never} */ (body));
}
