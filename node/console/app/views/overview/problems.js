// Collects the problems of the cluster and its pipelines, each with its remedy, the worst first.
import { count, sentence, withUnit } from '../../lib/format.js';
import { href, withQuery } from '../../lib/router.js';
import { Button, Icon, Prose } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { mayHaveLetters, waitingOf } from '../dead-letters/summary.js';
import { holdupsOf, kindOf } from '../pipelines/health.js';

/** @typedef {{tone: Tone, what: string, remedy?: string | null, link?: [text: string, href: string] | false}} Problem */

const SHOWN = 5;
const TONES = ['danger', 'warning', 'accent'];

/**
 * @param {import('../pipelines/meter.js').LiveStatus} status
 * @param {import('../../lib/load.js').Loaded<Api<'ClusterHealth'>>} health
 * @param {import('../../lib/load.js').Loaded<Api<'LetterTopics'>>} letters
 */
export function problemsOf(status, { data: cluster, error }, letters) {
  /** @type {Problem[]} */
  const all = [];
  /** @type {Problem['link']} */
  const toCluster = cluster !== undefined && ['Cluster', href('cluster')];
  for (const { what, remedy } of [...(cluster?.problems ?? []), ...status.problems]) {
    if (!all.some((known) => known.what === what)) all.push({ tone: 'danger', what, remedy, link: toCluster });
  }
  // The frame reports a node that does not answer, and an expired login.
  if (error && error.status >= 500) {
    all.push({ tone: 'danger', what: 'The health of the cluster is not known', remedy: error.message });
  }
  for (const broker of status.silent_brokers) {
    // The cluster reports a broker that it has fenced.
    if (cluster?.brokers.some(({ id, state }) => id === broker && state !== 'alive')) continue;
    const remedy = 'Its stages and figures are missing here. Check its process and its network.';
    all.push({ tone: 'danger', what: `Broker ${broker} does not answer`, remedy, link: toCluster });
  }
  for (const { pipeline, broker, problems } of status.not_running) {
    const remedy = problems.map(({ message, remedy }) => [message, remedy].filter(Boolean).join(': ')).join('. ');
    const what = `Pipeline ${pipeline} does not run on broker ${broker}`;
    all.push({ tone: 'danger', what, remedy, link: ['Edit', href('pipelines', pipeline, 'edit')] });
  }
  const nameOf = (/** @type {Api<'Stage'>} */ stage) => `${kindOf(stage)} ${stage.pipeline}/${stage.stage}`;
  /** @param {Api<'Stage'>} stage @returns {Problem['link']} */
  const linkOf = (stage) => ['Show the stage', href('pipelines', stage.pipeline, 'stages', stage.stage)];
  for (const { stage, tone, verb, why, remedy = '' } of holdupsOf(status.stages)) {
    all.push({ tone, what: `${nameOf(stage)} ${verb}`, remedy: `${why} ${remedy}`, link: linkOf(stage) });
  }
  for (const stage of status.stages) {
    const what = `${nameOf(stage)} has a warning`;
    for (const remedy of stage.warnings) all.push({ tone: 'warning', what, remedy, link: linkOf(stage) });
  }
  for (const { file, error } of status.not_deployed)
    all.push({ tone: 'warning', what: `File ${file} is not deployed`, remedy: error });
  for (const { pipeline, plugin, version, needs } of status.waiting) {
    const what = `Version ${version} of ${pipeline}/${plugin} waits for approval`;
    const link = withQuery(href('pipelines', pipeline, 'versions'), { plugin });
    all.push({ tone: 'warning', what, remedy: `It needs ${needs}. Approve or reject it.`, link: ['Review', link] });
  }
  all.push(...letterProblemsOf(letters));
  for (const { what, remedy } of cluster?.warnings ?? []) all.push({ tone: 'accent', what, remedy, link: toCluster });
  return all.sort((a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone));
}

/** @param {import('../../lib/load.js').Loaded<Api<'LetterTopics'>>} letters the topics with the most waiting letters */
function letterProblemsOf({ data, error }) {
  /** @type {Problem[]} */
  const all = [];
  /** @type {Problem['link']} */
  const toList = ['Dead letters', href('dead-letters')];
  const hasTooManyTopics = error?.status === 422;
  if (error && (hasTooManyTopics || error.status >= 500)) {
    const remedy = hasTooManyTopics ? 'There are too many dead letter topics to count at once.' : error.message;
    all.push({ tone: 'accent', what: 'Dead letters are not counted', remedy, link: toList });
  }
  if (!data) return all;
  for (const topic of data.topics) {
    /** @type {Problem['link']} */
    const link = ['Show the letters', href('dead-letters', topic.topic)];
    if (mayHaveLetters(topic)) {
      const waiting = waitingOf(topic);
      const what = `${withUnit(waiting, waiting === '1' ? 'dead letter waits' : 'dead letters wait')} in ${topic.topic}`;
      const reason = topic.causes[0]?.reason;
      const remedy = topic.problem
        ? `Replayed letters count as waiting: ${topic.problem}`
        : reason && `Most frequent reason: ${reason}`;
      all.push({ tone: 'warning', what, remedy, link });
    } else if (topic.problem) {
      all.push({ tone: 'accent', what: `Dead letters in ${topic.topic} are not counted`, remedy: topic.problem, link });
    }
  }
  if (data.total > data.topics.length && data.topics.every(mayHaveLetters)) {
    const what = `Dead letters may wait in ${count(data.total - data.topics.length, 'more topic')}`;
    all.push({ tone: 'accent', what, link: toList });
  }
  return all;
}

/** @param {{problems: Problem[], isCounting: boolean, summary: string}} props */
export function Problems({ problems, isCounting, summary }) {
  const [showsAll, setShowsAll] = useState(false);
  const urgent = problems.filter(({ tone }) => tone !== 'accent');
  // Counting can take seconds. The page does not wait for it, but "all is well" does.
  const tone = urgent[0]?.tone ?? (isCounting ? 'neutral' : 'ok');
  const calm = isCounting ? 'Counting dead letters…' : 'All is well';
  /** @param {Problem} problem */
  const item = ({ tone, what, remedy, link }) =>
    html`<li class="tone-${tone}">
      <${Icon} name=${tone === 'danger' ? 'error' : tone === 'warning' ? 'warning' : 'info'} />
      <div class="grow">
        <b><${Prose} text=${sentence(what)} /></b>
        ${remedy && html`<p class="muted"><${Prose} text=${sentence(remedy)} /></p>`}
      </div>
      ${link && html`<${Button} small href=${link[1]}>${link[0]}<//>`}
    </li>`;
  return html`<section class="card health" aria-label="Health">
    <header class="tone-${tone}">
      <span class="health-icon"><${Icon} name=${urgent.length > 0 ? 'warning' : isCounting ? 'info' : 'check'} size=${18} /></span>
      <div>
        <h2>${urgent.length === 0 ? calm : count(urgent.length, 'problem')}</h2>
        <p class="muted">${summary}</p>
      </div>
    </header>
    ${problems.length > 0 && html`<ul>${(showsAll ? problems : problems.slice(0, SHOWN)).map(item)}</ul>`}
    ${
      !showsAll &&
      problems.length > SHOWN &&
      html`<footer><${Button} small kind="ghost" icon="down" onClick=${() => setShowsAll(true)}>Show ${problems.length - SHOWN} more<//></footer>`
    }
  </section>`;
}
