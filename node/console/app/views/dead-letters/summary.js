// Parts of the summary of a dead letter topic, for the list, its own page and the overview.
import { NONE, number } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { html } from '../../vendor/preact.js';

const STAGES_SHOWN = 3;

/** The node counts only the newest letters of a long topic. @param {Api<'LetterTopic'>} topic */
export function waitingOf({ waiting, uncounted, problem }) {
  return problem && waiting === 0 ? NONE : `${number(waiting)}${uncounted > 0 ? '+' : ''}`;
}

/** Offsets that were not counted may have letters that wait. @param {Api<'LetterTopic'>} topic */
export const mayHaveLetters = ({ waiting, uncounted }) => waiting + uncounted > 0;

/** @param {Api<'LetterTopic'>} topic */
export const newestOf = ({ causes }) => (causes.length > 0 ? Math.max(...causes.map((of) => of.newest_ms)) : null);

/** @param {{stages: Api<'LetterStage'>[]}} props */
export function Stages({ stages }) {
  const links = stages
    .slice(0, STAGES_SHOWN)
    .map(
      ({ pipeline, stage }, at) =>
        html`${at > 0 && ', '}<a href=${href('pipelines', pipeline, 'stages', stage)}>${pipeline}.${stage}</a>`,
    );
  return html`${links}${stages.length > STAGES_SHOWN && ` and ${stages.length - STAGES_SHOWN} more`}`;
}
