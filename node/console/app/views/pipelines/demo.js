// The buttons that start and remove the demo.
import { del, post } from '../../lib/api.js';
import { useAction } from '../../lib/load.js';
import { href, navigate } from '../../lib/router.js';
import { Button, Confirm, toast } from '../../ui.js';
import { html, useEffect, useState } from '../../vendor/preact.js';

/** @param {{kind?: 'primary'}} props */
export function StartDemo({ kind }) {
  const { run, busy, error } = useAction(async () => navigate(href('pipelines', (await post('/v1/demo')).pipeline)));
  useEffect(() => void (error && toast(error)), [error]);
  return html`<${Button} kind=${kind} icon="play" busy=${busy} onClick=${() => run()}>
    ${busy ? 'Compiling its plugins…' : 'Start the demo'}
  <//>`;
}

/** @param {{pipeline: string}} props */
export function RemoveDemo({ pipeline }) {
  const [isAsking, setAsking] = useState(false);
  async function remove() {
    const { kept_topics: kept } = await del('/v1/demo/{pipeline}', { pipeline });
    toast(kept.length > 0 ? `Removed the demo. Other pipelines use ${kept.join(', ')}` : 'Removed the demo');
    navigate(href());
  }
  return html`<${Button} onClick=${() => setAsking(true)}>Remove the demo<//>
    ${
      isAsking &&
      html`<${Confirm} title="Remove the demo ${pipeline}?" action="Remove" onConfirm=${remove} onClose=${() => setAsking(false)}>
      <p>This deletes the pipeline <b>${pipeline}</b> and the topics that it has created, with all their records.</p>
    <//>`
    }`;
}
