// Runs a change of a pipeline, and reports its outcome: in a toast, or in a dialog if it has warnings.
import { href, navigate } from '../../lib/router.js';
import { showDialog, toast } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { isRunning } from './build.js';
import { Outcome, withProblems } from './problems.js';

/**
 * A change whose build still runs is no success yet. The page of builds follows it.
 * @param {string} title @param {Api<'FileProblem'>[]} warnings @param {Api<'Build'> | null} [build]
 */
export function report(title, warnings = [], build) {
  if (build && isRunning(build)) {
    navigate(href('pipelines', build.pipeline, 'builds'));
    if (warnings.length === 0) return;
    title = `The build of ${build.pipeline} has started`;
  }
  if (warnings.length === 0) toast(title);
  else showDialog((close) => html`<${Outcome} title=${title} warnings=${warnings} onClose=${close} />`);
}

/**
 * @param {string} title the message after a success
 * @param {Promise<{warnings?: Api<'FileProblem'>[], build?: Api<'Build'> | null}>} answer @param {() => void} [onChanged]
 */
export async function change(title, answer, onChanged) {
  const outcome = await answer.catch((error) => Promise.reject(withProblems(error)));
  report(title, outcome.warnings, outcome.build);
  onChanged?.();
}
