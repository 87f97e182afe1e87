// Collects the problems of the cluster and its pipelines, each with its remedy, the worst first.
import { count, sentence } from '../../lib/format.js';
import { href, withQuery } from '../../lib/router.js';
import { Button, Icon, Prose } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { holdupsOf, kindOf } from '../pipelines/health.js';

/** @typedef {{tone: Tone, what: string, remedy?: string | null, link?: [text: string, href: string] | false}} Problem */

const SHOWN = 5;
const TONES = ['danger', 'warning', 'accent'];

/**
 * @param {import('../pipelines/meter.js').LiveStatus} status
 * @param {import('../../lib/load.js').Loaded<Api<'ClusterHealth'>>} health
 */
export function problemsOf(status, { data: cluster, error }) {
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
  for (const { what, remedy } of cluster?.warnings ?? []) all.push({ tone: 'accent', what, remedy, link: toCluster });
  return all.sort((a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone));
}

/** @param {{problems: Problem[], summary: string}} props */
export function Problems({ problems, summary }) {
  const [showsAll, setShowsAll] = useState(false);
  const urgent = problems.filter(({ tone }) => tone !== 'accent');
  const tone = urgent[0]?.tone ?? 'ok';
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
      <span class="health-icon"><${Icon} name=${tone === 'ok' ? 'check' : 'warning'} size=${18} /></span>
      <div>
        <h2>${urgent.length === 0 ? 'All is well' : count(urgent.length, 'problem')}</h2>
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
