// Describes a build: one that is planned, runs or has ended.
import { bytes, count } from '../../lib/format.js';
import { Facts } from '../../ui.js';
import { html } from '../../vendor/preact.js';

/** @typedef {Api<'Build'>} Build */
/** @typedef {ApiBody<'post', '/v1/pipelines/{pipeline}/rebuild'>['options']} Options */

export const RESEND = 'Send its events again';
export const LATE_LOSSES = 'Accept losses that show only during the build';

/** @param {Build} build */
export const isRunning = ({ phase }) => ['restoring', 'building', 'held', 'switching'].includes(phase);

/** @param {{build: Build}} props */
export function BuildFacts({ build }) {
  const { stages, checkpoint, bytes_needed: needed, kept_events: kept = [], resent_events: resent = [] } = build;
  const inputs = Object.entries(build.inputs).map(([topic, offsets]) => `${count(offsets, 'offset')} of ${topic}`);
  const items = [
    ['Stages', stages.join(', ')],
    ['Starts from', checkpoint == null ? 'The beginning' : `Checkpoint ${checkpoint}`],
    inputs.length > 0 && ['Reads again', inputs.join(', ')],
    Boolean(needed) && ['Needs on disk', `About ${bytes(needed)}`],
    kept.length > 0 && ['Keeps the events of', kept.join(', ')],
    resent.length > 0 && ['Sends events again to', resent.join(', ')],
  ];
  return html`<${Facts} items=${items} />`;
}
