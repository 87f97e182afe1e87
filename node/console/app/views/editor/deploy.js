// The part of a stage's panel that deploys versions of its plugins.
import { usePoll } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { html, useState } from '../../vendor/preact.js';
import { DeployDialog } from './deploy-dialog.js';
import { Pending } from './pending.js';
import { FileButton, useWasmDrop } from './upload.js';

/** @param {{stage: Api<'Stage'>, onChanged?: () => void}} props */
export function StageDeploy({ stage, onChanged: tell }) {
  const { pipeline, plugins } = stage;
  const versions = usePoll(plugins.length > 0 ? '/v1/versions' : null, {}, { every: 5000 });
  const [files, setFiles] = useState(/** @type {File[] | null} */ (null));
  const { isOver, props } = useWasmDrop(setFiles);
  const { may } = useSession();
  if (plugins.length === 0) return null;
  const onChanged = () => {
    versions.refresh();
    tell?.();
  };
  return html`<div class="stack">
    ${[...new Set(plugins.map(({ name }) => name))].map((plugin) => {
      const listed = versions.data?.[pipeline]?.[plugin];
      return (
        listed && html`<${Pending} key=${plugin} stages=${[stage]} ...${{ pipeline, plugin, listed, onChanged }} />`
      );
    })}
    ${!may.alter_pipelines && html`<p class="muted">To deploy a version, you need ALTER on the pipeline.</p>`}
    <div class="drop-zone ${isOver ? 'over' : ''}" hidden=${!may.alter_pipelines} ...${props}>
      <p class="muted">Drop a <code>.wasm</code> here to deploy it. <a href=${href('pipelines', pipeline, 'versions')}>All versions</a></p>
      <${FileButton} small onFiles=${setFiles}>Deploy a file<//>
    </div>
    ${files && html`<${DeployDialog} ...${{ stage, files, onChanged }} onClose=${() => setFiles(null)} />`}
  </div>`;
}
