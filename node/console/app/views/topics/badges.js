// Badges for a topic: its kind, and the health of its partitions.
import { count } from '../../lib/format.js';
import { Badge } from '../../ui.js';
import { html } from '../../vendor/preact.js';

const KINDS = { topic: '', view: 'View', state: 'Pipeline state', internal: 'Internal' };

/** @param {{topic?: Api<'Topic'> | Api<'ListedTopic'>}} props */
export function TopicBadges({ topic }) {
  if (!topic) return null;
  const offline =
    'without_leader' in topic ? topic.without_leader : topic.partitions.filter((of) => of.leader == null).length;
  const behind =
    'under_replicated' in topic
      ? topic.under_replicated
      : topic.partitions.filter((of) => of.isr.length < of.replicas.length).length;
  return [
    KINDS[topic.kind] && html`<${Badge} tone=${topic.kind === 'view' ? 'accent' : 'neutral'}>${KINDS[topic.kind]}<//>`,
    topic.stages.some((use) => use.role === 'dead_letters') && html`<${Badge}>Dead letters<//>`,
    offline > 0 && html`<${Badge} tone="danger" dot>${count(offline, 'partition')} offline<//>`,
    offline === 0 && behind > 0 && html`<${Badge} tone="warning" dot>Under-replicated<//>`,
  ];
}
