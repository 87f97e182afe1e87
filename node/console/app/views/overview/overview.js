// The overview: problems with their remedies, the last hour, and the pipelines.
import { count, duration } from '../../lib/format.js';
import { useGet, usePoll } from '../../lib/load.js';
import { useSession } from '../../lib/session.js';
import { Async, Card, Page } from '../../ui.js';
import { HISTORY_MS } from '../../ui/history-chart.js';
import { html } from '../../vendor/preact.js';
import { useLiveStatus } from '../pipelines/meter.js';
import { PipelineTable } from '../pipelines/table.js';
import { Charts } from './charts.js';
import { Problems, problemsOf } from './problems.js';
import { Welcome } from './welcome.js';

/** The health of a cluster looks at all its partitions. */
const CLUSTER_MS = 5000;
/** Counting dead letters reads them. */
const LETTERS_MS = 15_000;
const OWN_TOPICS_MAX = 10;

export function Overview() {
  const { may, worker } = useSession();
  const status = useLiveStatus();
  const cluster = usePoll(may.describe_cluster && !worker ? '/v1/cluster' : null, {}, { every: CLUSTER_MS });
  const history = usePoll('/v1/history', { partial: true }, { every: HISTORY_MS });
  const hasLetterTopics = status.data?.stages.some((stage) => stage.dead_letter);
  const mostFirst = { sort: 'waiting', descending: true };
  const letters = usePoll(hasLetterTopics ? '/v1/dead-letters' : null, mostFirst, { every: LETTERS_MS });
  // The status also counts the node's own topics, such as those that a removed demo has needed.
  const mayBeEmpty =
    status.data?.pipelines.length === 0 && status.data.topics > 0 && status.data.topics <= OWN_TOPICS_MAX;
  const topics = useGet(mayBeEmpty ? '/v1/topic-list' : null, { limit: 1 });

  /** @param {import('../pipelines/meter.js').LiveStatus} status */
  function content(status) {
    const summary = [
      cluster.data && count(cluster.data.brokers.length, 'broker'),
      count(status.topics, 'topic'),
      count(status.partitions, 'partition'),
      count(status.pipelines.length, 'pipeline'),
      status.backups && (status.backups.last ? `last backup ${duration(status.backups.age_ms)} ago` : 'no backup yet'),
    ];
    const hasPipelines = status.pipelines.length > 0;
    const welcome = !hasPipelines && !worker && html`<${Welcome} kafka=${status.kafka} />`;
    const isEmpty = status.topics === 0 || topics.data?.total === 0;
    return html`<${Problems} problems=${problemsOf(status, cluster, letters)} isCounting=${letters.loading} summary=${summary.filter(Boolean).join(' · ')} />
      ${isEmpty && welcome}
      <${Async} of=${history}>${(/** @type {Api<'History'>} */ history) => html`<${Charts} history=${history} />`}<//>
      ${!isEmpty && welcome}
      ${hasPipelines && html`<${Card} flush title="Pipelines"><${PipelineTable} status=${status} pageSize=${10} /><//>`}`;
  }
  // The verdict waits for the cluster's health, so that "all is well" never turns out to be premature.
  const loaded = { ...status, data: cluster.loading || topics.loading ? undefined : status.data };
  return html`<${Page} title="Overview"><${Async} of=${loaded}>${content}<//><//>`;
}
