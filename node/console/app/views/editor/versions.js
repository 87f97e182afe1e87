// The view of a pipeline's plugins, each with the history of its versions.
import { post } from '../../lib/api.js';
import { ago, dateTime } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Dialog, Empty, Facts, PipelinePage, Table } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { change } from './change.js';
import { DeployDialog } from './deploy-dialog.js';
import { grantTexts } from './grants.js';
import { Pending } from './pending.js';
import { RebuildDialog } from './rebuild.js';
import { FileButton, useWasmDrop } from './upload.js';

/** @typedef {Api<'Version'>} Version */

/** @param {ViewProps} props */
export default function Versions({ params: { pipeline } }) {
  /** @type {import('../../lib/load.js').Loaded<ApiAnswer<'get', '/v1/versions'>>} */
  const versions = usePoll('/v1/versions', {}, { every: 5000 });
  const status = usePoll('/v1/status');
  const stages = status.data?.stages.filter((stage) => stage.pipeline === pipeline) ?? [];
  const onChanged = () => [versions, status].forEach(({ refresh }) => refresh());
  /** @param {ApiAnswer<'get', '/v1/versions'>} all */
  function cards(all) {
    if (!Object.hasOwn(all, pipeline)) return html`<${Empty} title="There is no pipeline ${pipeline}" />`;
    const plugins = Object.entries(all[pipeline]);
    if (plugins.length === 0)
      return html`<${Empty} icon="code" title="This pipeline has no plugins">Its stages only copy records.<//>`;
    return plugins.map(([plugin, listed]) => {
      const users = stages.filter((stage) => stage.plugins.some(({ name }) => name === plugin));
      return html`<${Plugin} key=${plugin} stages=${users} ...${{ pipeline, plugin, listed, onChanged }} />`;
    });
  }
  return html`<${PipelinePage} name=${pipeline} tab="versions"><${Async} of=${versions}>${cards}<//><//>`;
}

/** Names the differences from the version before. @param {Version} version @param {Version | undefined} before */
function changesOf(version, before) {
  if (!before) return version.number === 1 ? 'First version' : 'Oldest that is kept';
  /** @type {[keyof Version, string][]} */
  const parts = [
    ['sha256', 'component'],
    ['config', 'configuration'],
    ['limits', 'limits'],
    ['grants', 'grants'],
  ];
  const changed = parts.filter(([key]) => JSON.stringify(version[key]) !== JSON.stringify(before[key]));
  return changed.length > 0 ? `New ${changed.map(([, name]) => name).join(', ')}` : 'Hidden';
}

/** @param {{version: Version, listed: Api<'ListedPlugin'>}} props */
function State({ version: { number, taken_back }, listed }) {
  if (number === listed.active) return html`<${Badge} dot tone="ok">Active<//>`;
  if (number === listed.canary?.version) return html`<${Badge} dot tone="accent">Canary<//>`;
  if (taken_back) return html`<${Badge} tone="danger" title=${taken_back.reason}>Crashed<//>`;
  return number === listed.previous && html`<${Badge}>Previous<//>`;
}

/**
 * @param {{pipeline: string, plugin: string, listed: Api<'ListedPlugin'>, stages: Api<'Stage'>[],
 *   onChanged: () => void}} props
 */
function Plugin(props) {
  const { pipeline, plugin, listed, stages, onChanged } = props;
  const [files, setFiles] = useState(/** @type {File[] | null} */ (null));
  const [open, setOpen] = useState(/** @type {{version: Version, runs?: boolean} | null} */ (null));
  const drop = useWasmDrop(setFiles);
  const { versions } = listed;
  const mayChange = useSession().may.alter_pipelines;
  /** @type {import('../../ui/table.js').Column<Version>[]} */
  const columns = [
    {
      label: 'Version',
      class: 'version-number',
      sort: (version) => version.number,
      cell: (version) => html`<span class="row"><b>${version.number}</b><${State} ...${{ version, listed }} /></span>`,
    },
    {
      label: 'Component',
      class: 'version-fact',
      cell: ({ sha256 }) =>
        html`<span class="mono" title=${sha256}>${listed.shipped?.includes(sha256) ? 'built in' : sha256.slice(0, 12)}</span>`,
    },
    {
      label: 'Deployed',
      class: 'version-fact',
      sort: (version) => version.deployed_ms,
      cell: ({ deployed_ms }) => html`<span title=${dateTime(deployed_ms)}>${ago(deployed_ms)}</span>`,
    },
    { label: 'Change', cell: (version) => changesOf(version, versions[versions.indexOf(version) - 1]) },
    {
      label: 'Actions',
      actions: true,
      cell: (version) => html`${
        mayChange &&
        version.number !== listed.active &&
        version.number !== listed.canary?.version &&
        html`<${Button} small kind="ghost" icon="undo" label="Roll back to version ${version.number}" onClick=${() => setOpen({ version, runs: true })}>Roll back<//>`
      }
        <${Button} small kind="ghost" icon="info" label="Details of version ${version.number}" onClick=${() => setOpen({ version })} />`,
    },
  ];
  const hint = stages.length > 0 && `Used by ${stages.map(({ stage }) => stage).join(', ')}`;
  const actions = mayChange && stages.length > 0 && html`<${FileButton} small onFiles=${setFiles}>Deploy a file<//>`;
  return html`<div class="plugin ${drop.isOver ? 'over' : ''}" role="group" aria-label="Plugin ${plugin}" ...${stages.length > 0 && drop.props}>
    <${Card} flush title=${plugin} ...${{ hint, actions }}>
      ${(listed.canary || listed.waiting) && html`<div class="plugin-pending stack"><${Pending} ...${props} /></div>`}
      <${Table} label="Versions of ${plugin}" columns=${columns} rows=${versions.toReversed()} rowKey=${(/** @type {Version} */ row) => row.number} pageSize=${8} />
    <//>
    ${files && stages[0] && html`<${DeployDialog} stage=${stages[0]} ...${{ plugin, files, onChanged }} onClose=${() => setFiles(null)} />`}
    ${open && html`<${VersionDialog} ...${{ pipeline, plugin, listed, onChanged, ...open }} onClose=${() => setOpen(null)} />`}
  </div>`;
}

/**
 * Shows a version. With `runs`, it asks whether to roll back to it.
 * @param {{pipeline: string, plugin: string, listed: Api<'ListedPlugin'>, version: Version, runs?: boolean,
 *   onChanged: () => void, onClose: () => void}} props
 */
function VersionDialog({ pipeline, plugin, listed, version, runs, onChanged, onClose }) {
  const { number, sha256, config, limits, grants, deployed_ms, taken_back } = version;
  const [rebuilds, setRebuilds] = useState(false);
  const done = `Rolled ${plugin} back to version ${number}`;
  const send = (/** @type {import('./build.js').Options | undefined} */ rebuild) =>
    post('/v1/pipelines/{pipeline}/plugins/{plugin}/rollback', { pipeline, plugin }, { to: number, rebuild });
  if (rebuilds) {
    return html`<${RebuildDialog} title="Roll ${plugin} back to version ${number}, and rebuild" usualStart="The last checkpoint with this version, if any" ...${{ pipeline, done, send, onChanged, onClose }} />`;
  }
  const rollBack = () => change(done, send(undefined), onChanged);
  const footer =
    runs && html`<${Button} kind="ghost" icon="refresh" onClick=${() => setRebuilds(true)}>With a rebuild<//>`;
  const json = (/** @type {unknown} */ value) => html`<pre class="code-block">${JSON.stringify(value, null, 2)}</pre>`;
  const items = [
    ['SHA-256', html`<span class="mono">${sha256}</span>`],
    ['Deployed', dateTime(deployed_ms)],
    taken_back && [
      'Crashed',
      html`<span class="text-danger">${dateTime(taken_back.at_ms)}: ${taken_back.reason}</span>`,
    ],
    ['Grants', grantTexts(grants).join(', ') || 'None'],
    ['Configuration', config === null ? "None, or the stage's own" : json(config)],
  ];
  const title = runs ? `Roll ${plugin} back to version ${number}?` : `Version ${number} of ${plugin}`;
  return html`<${Dialog} ...${{ title, footer, onClose }} action="Roll back" onSubmit=${runs ? rollBack : undefined}>
    ${runs && html`<p>It replaces version ${listed.active} on all partitions${listed.canary && `, and ends the trial of version ${listed.canary.version}`}. Records that were written stay.</p>`}
    <${Facts} items=${items} />
    <details><summary>Limits</summary>${json(limits)}</details>
  <//>`;
}
