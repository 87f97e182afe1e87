// The list of a pipeline's checkpoints, which takes and deletes them.
import { del, post } from '../../lib/api.js';
import { ago, bytes, dateTime, sentence, withUnit } from '../../lib/format.js';
import { useAction } from '../../lib/load.js';
import { useSession } from '../../lib/session.js';
import { Badge, Button, Card, Confirm, Empty, Prose, Table, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

/** @typedef {Api<'Checkpoint'>} Checkpoint */

/** @param {Checkpoint} checkpoint */
function stateOf({ problem, is_replaced }) {
  const [label, tone, why] = problem
    ? ['Unusable', 'danger', sentence(problem)]
    : is_replaced
      ? ['Replaced', 'neutral', 'A reset or a build has replaced its state']
      : ['Usable', 'ok', ''];
  return html`<${Badge} dot tone=${tone}>${label}<//> <span class="muted small"><${Prose} text=${why} /></span>`;
}

/** @param {{pipeline: string, rows: Checkpoint[], onChanged: () => void}} props */
export function Checkpoints({ pipeline, rows, onChanged }) {
  const mayChange = useSession().may.alter_pipelines;
  const [id, askToDelete] = useState(/** @type {number | null} */ (null));
  const take = useAction(() =>
    post('/v1/pipelines/{pipeline}/checkpoints', { pipeline })
      .then((taken) => toast(`Took checkpoint ${taken.id}`), toast)
      .then(onChanged),
  );
  async function remove() {
    await del('/v1/pipelines/{pipeline}/checkpoints/{id}', { pipeline, id });
    toast(`Deleted checkpoint ${id}`);
    onChanged();
  }
  /** @type {(import('../../ui/table.js').Column<Checkpoint> | false)[]} */
  const columns = [
    { label: 'Checkpoint', sort: (of) => of.id, cell: (of) => html`<b>${of.id}</b>` },
    { label: 'Taken', cell: (of) => html`<span title=${ago(of.time_ms)}>${dateTime(of.time_ms)}</span>` },
    { label: 'Reason', sort: (of) => of.reason, cell: (of) => of.reason },
    { label: 'Size', numeric: true, sort: (of) => of.bytes, cell: (of) => bytes(of.bytes) },
    {
      label: 'Versions',
      optional: true,
      cell: (of) =>
        Array.from(Object.entries(of.versions), ([plugin, version]) => withUnit(plugin, `v${version}`)).join(', '),
    },
    { label: 'State', class: 'full', cell: stateOf },
    mayChange && {
      label: 'Actions',
      actions: true,
      cell: (of) =>
        html`<${Button} small kind="ghost" icon="trash" label="Delete checkpoint ${of.id}" onClick=${() => askToDelete(of.id)} />`,
    },
  ];
  const actions =
    mayChange && html`<${Button} small icon="plus" busy=${take.busy} onClick=${take.run}>Take a checkpoint<//>`;
  const empty = html`<${Empty} icon="clock" title="No checkpoints" />`;
  return html`<${Card} flush title="Checkpoints" hint="Copies of the offsets, state and results, from which a build can start" actions=${actions}>
      <${Table} label="Checkpoints" rows=${rows.toReversed()} rowKey=${(/** @type {Checkpoint} */ of) => of.id} ...${{ columns, empty }} />
    <//>
    ${
      id !== null &&
      html`<${Confirm} title="Delete checkpoint ${id} of ${pipeline}?" action="Delete" onConfirm=${remove} onClose=${() => askToDelete(null)}>
      <p>No build can start from it afterwards. The running version and its results stay.</p>
    <//>`
    }`;
}
