// The errors and warnings that the node reports about a pipeline.
import { sentence } from '../../lib/format.js';
import { Button, Checkbox, Dialog, Notice, Prose } from '../../ui.js';
import { html } from '../../vendor/preact.js';

/** @param {Api<'FileProblem'>} problem */
export const isError = (problem) => problem.severity !== 'warning';

/** @param {Api<'FileProblem'>} problem */
export const problemText = ({ message, remedy }) => sentence(message) + (remedy ? `; ${remedy}` : '');

/** Returns the warnings that the user has not seen. @param {Api<'FileProblem'>[] | undefined} warnings @param {Api<'FileProblem'>[]} seen */
export const newWarnings = (warnings, seen) =>
  warnings?.filter((warning) => !seen.some(({ message }) => message === warning.message));

/** Names losses, and asks for consent. @param {{verb: string, losses: string[]} & Record<string, unknown>} props */
export function Consent({ verb, losses, ...checkbox }) {
  return html`<${Notice} tone="warning" title="Check this before you ${verb}">
    <ul class="plan-losses">${losses.map((loss) => html`<li><${Prose} text=${loss} /></li>`)}</ul>
    <${Checkbox} label="I have read this, and want to ${verb}" ...${checkbox} />
  <//>`;
}

/** @param {{problems: Api<'FileProblem'>[] | undefined}} props */
export function Problems({ problems = [] }) {
  return problems.map(
    (problem) =>
      html`<${Notice} tone=${isError(problem) ? 'danger' : 'warning'}><${Prose} text=${problemText(problem)} /><//>`,
  );
}

/**
 * Shows the warnings of a change that was made.
 * @param {{title: string, warnings?: Api<'FileProblem'>[], onClose: () => void, footer?: Children,
 *   wide?: boolean, children?: Children}} props
 */
export function Outcome({ title, warnings, onClose, footer, wide, children }) {
  const buttons = html`<${Button} onClick=${() => onClose()}>Done<//>${footer}`;
  return html`<${Dialog} ...${{ title, onClose, wide }} footer=${buttons}>
    <${Problems} problems=${warnings} />${children}
  <//>`;
}

/**
 * Returns the error of a refused change, with the problems in its message.
 * @param {unknown} error
 */
export function withProblems(error) {
  const { problems = [] } = /** @type {{problems?: Api<'FileProblem'>[]}} */ (error);
  return problems.some(isError) ? new Error(problems.filter(isError).map(problemText).join('. ')) : error;
}
