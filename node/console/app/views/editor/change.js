// Runs a change of a pipeline, and reports its outcome: in a toast, or in a dialog if it has warnings.
import { showDialog, toast } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { Outcome, withProblems } from './problems.js';

/** @param {string} title @param {Api<'FileProblem'>[]} warnings */
export function report(title, warnings = []) {
  if (warnings.length === 0) toast(title);
  else showDialog((close) => html`<${Outcome} title=${title} warnings=${warnings} onClose=${close} />`);
}

/**
 * @param {string} title the message after a success @param {Promise<{warnings?: Api<'FileProblem'>[]}>} answer
 * @param {() => void} [onChanged]
 */
export async function change(title, answer, onChanged) {
  const outcome = await answer.catch((error) => Promise.reject(withProblems(error)));
  report(title, outcome.warnings);
  onChanged?.();
}
