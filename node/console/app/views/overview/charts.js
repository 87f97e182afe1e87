// Traffic, lag and disks over the last hour.
import { byteRate, bytes, compact, percent, rate } from '../../lib/format.js';
import { Card, Prose } from '../../ui.js';
import { HistoryChart, missingOf, newest } from '../../ui/history-chart.js';
import { html } from '../../vendor/preact.js';

/** @param {{title: string, figure: string, unit: string, children: Children}} props */
function Figure({ title, figure, unit, children }) {
  const present = html`<span class="figure numeric">${figure}</span><span class="muted small">${unit}</span>`;
  return html`<${Card} title=${title} actions=${present} class="figure-card">${children}<//>`;
}

/** Several log dirs can lie on one disk. @param {Api<'DiskHistory'>} a @param {Api<'DiskHistory'>} b */
const isSame = (a, b) =>
  a.broker === b.broker &&
  a.size_bytes === b.size_bytes &&
  Math.abs((newest(a.used_bytes) ?? 0) - (newest(b.used_bytes) ?? 0)) <= a.size_bytes / 10_000;

/** @param {{history: Api<'History'>}} props */
export function Charts({ history }) {
  const { records_in, records_out, bytes_in, bytes_out, lag, group_lag } = history;
  const disks = history.disks.filter((disk) => history.disks.find((other) => isSame(disk, other)) === disk);
  /** @param {string} label @param {Record<string, (number | null)[]>} curves @param {object} [more] */
  const chart = (label, curves, more) => {
    const lines = Object.entries(curves).flatMap(([label, values]) => (values.length > 0 ? [{ label, values }] : []));
    return html`<${HistoryChart} quiet height=${140} ...${{ label, history, lines }} ...${more} />`;
  };
  const totalLag = newest(lag) === null ? null : (newest(lag) ?? 0) + (newest(group_lag) ?? 0);
  const shares = disks.map((disk) => disk.used_bytes.map((used) => (used === null ? null : used / disk.size_bytes)));
  const fullest = shares.reduce(
    (most, curve, at) => ((newest(curve) ?? 0) > (newest(shares[most]) ?? 0) ? at : most),
    0,
  );
  const used = disks.length > 0 ? newest(disks[fullest].used_bytes) : null;
  const nameOf = (/** @type {Api<'DiskHistory'>} */ { broker, dir }) =>
    disks.filter((disk) => disk.broker === broker).length > 1 ? `Broker ${broker}: ${dir}` : `Broker ${broker}`;
  const note = [history.left_out, missingOf(history)].filter(Boolean).join(' ');
  return html`<div class="charts">
      ${
        records_in.length > 0 &&
        html`<${Figure} title="Records" figure=${rate(newest(records_in))} unit="in">
          ${chart('Records per second', { In: records_in, Out: records_out }, { format: rate })}
        <//>
        <${Figure} title="Bytes" figure=${byteRate(newest(bytes_in))} unit="in">
          ${chart('Bytes per second', { In: bytes_in, Out: bytes_out }, { format: byteRate, binary: true })}
        <//>`
      }
      <${Figure} title="Lag" figure=${compact(totalLag)} unit="records">
        ${chart('Lag in records', { Stages: lag, 'Other groups': group_lag })}
      <//>
      ${
        disks.length > 0 &&
        html`<${Figure}
        title="Disks"
        figure=${bytes(used === null ? null : disks[fullest].size_bytes - used)}
        unit=${disks.length > 1 ? 'free on the fullest' : 'free'}
      >
        ${chart('Used share of the disks', Object.fromEntries(disks.map((disk, at) => [nameOf(disk), shares[at]])), { format: percent, max: 1 })}
      <//>`
      }
    </div>
    ${note && html`<p class="muted small"><${Prose} text=${note} /></p>`}`;
}
