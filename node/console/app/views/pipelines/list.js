// The list of pipelines.
import { setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Button, Card, Empty, Page, SearchBox } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { StartDemo } from './demo.js';
import { useLiveStatus } from './meter.js';
import { PipelineTable } from './table.js';

/** @param {ViewProps} props */
export default function Pipelines({ query: { search = '' } }) {
  const status = useLiveStatus();
  const { worker, may } = useSession();
  const mayApply = !worker && may.alter_pipelines;
  const create = mayApply && html`<${Button} kind="primary" icon="plus" href="#/pipelines/+">New pipeline<//>`;
  const none = html`<${Empty} icon="pipeline" title="No pipelines yet" actions=${mayApply && html`<${StartDemo} />`}>
    A pipeline reads topics, passes their records through plugins, and writes the results to other topics.
  <//>`;
  const box = html`<${SearchBox} label="Search pipelines" value=${search} onChange=${(/** @type {string} */ search) => setQuery({ search })} />`;
  return html`<${Page} title="Pipelines" actions=${create}>
    <${Async} of=${status}>
      ${(/** @type {import('./meter.js').LiveStatus} */ status) =>
        status.pipelines.length === 0
          ? html`<${Card}>${none}<//>`
          : html`<${Card} flush actions=${box}><${PipelineTable} status=${status} search=${search} pageSize=${50} /><//>`}
    <//>
  <//>`;
}
