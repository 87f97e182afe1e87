// Joins the nodes of a graph with the status of their stages. A stage with `by` is one node and two stages: the first
// repartitions the records, and the second runs the plugin.
import { holdupsOf, mostUrgent } from './health.js';
import { sum } from './meter.js';

/** @typedef {import('./meter.js').LiveStage} LiveStage */
/** @typedef {ReturnType<typeof partsOf>[number]} Part */

/** Returns the part of each node, by the node's id. @param {Api<'Graph'>} graph @param {LiveStage[]} all */
export function partsOf(graph, all) {
  const byName = new Map(all.map((stage) => [stage.stage, stage]));
  const names = new Set(graph.nodes.filter((node) => node.kind !== 'topic').map((node) => node.name));
  const ofLetters = new Set(graph.edges.filter((edge) => edge.kind === 'dead_letters').map((edge) => edge.to));
  const tables = new Set(graph.edges.filter((edge) => edge.kind === 'table').map((edge) => edge.from));
  const writes = graph.edges.filter((edge) => edge.kind !== 'table' && graph.nodes[edge.to].kind === 'topic');
  const isAlone = (/** @type {Api<'GraphEdge'>} */ edge) =>
    !writes.some((other) => other !== edge && other.from === edge.from && other.kind === edge.kind);
  const withEdgeRate = new Set(writes.filter(isAlone).map((edge) => edge.to));
  return graph.nodes.map((node) => {
    const writer = `${node.name}.by`;
    const own = node.kind === 'topic' ? [] : [...(names.has(writer) ? [] : [writer]), node.name];
    const stages = own.flatMap((name) => byName.get(name) ?? []);
    const last = stages.at(-1);
    const rejected = stages.flatMap((stage) => stage.rates.rejected ?? []);
    return {
      ...node,
      role: ofLetters.has(node.id) ? 'dead letters' : tables.has(node.id) ? 'table' : node.kind,
      // A topic shows its own rate only if no edge to it has one.
      showsRate: !withEdgeRate.has(node.id),
      stages,
      state: /** @type {string | undefined} */ (mostUrgent(stages)),
      holdup: holdupsOf(stages).at(0),
      inputRate: stages.at(0)?.rates.input ?? null,
      outputRate: last?.rates.output ?? null,
      rejectedRate: rejected.length > 0 ? sum(rejected) : null,
      lag: sum(stages.map((stage) => stage.lag)),
      errors: sum(stages.map((stage) => stage.errors)),
      rejected: sum(stages.map((stage) => stage.records_rejected)),
      late: sum(stages.map((stage) => stage.records_late)),
      written: last?.records_out ?? 0,
      read: stages.at(0)?.records_in ?? 0,
      eventTime: last?.event_time_ms ?? null,
      hasWarnings: stages.some((stage) => stage.warnings.length > 0),
    };
  });
}
