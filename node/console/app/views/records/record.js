// One record, at an address that can be passed on.
import { useGet } from '../../lib/load.js';
import { href, withQuery } from '../../lib/router.js';
import { Async, Button, Card, Page } from '../../ui.js';
import { RecordView } from '../../ui/record.js';
import { html, useState } from '../../vendor/preact.js';
import { CopyLink, factsOf } from './list.js';
import { maySend, SendDialog } from './send.js';

/** @param {ViewProps} props */
export default function Record({ params: { topic: name, partition, offset } }) {
  const loaded = useGet('/v1/topics/{name}/records/{partition}/{offset}', { name, partition, offset });
  const record = loaded.data;
  const topic = useGet('/v1/topics/{name}', { name }).data;
  // The address may move to another record while the dialog is open.
  const [resent, resend] = useState(/** @type {Api<'TopicRecord'> | null} */ (null));
  const crumbs = [
    ['Topics', href('topics')],
    [name, href('topics', name)],
  ];
  const actions = html`<${Button} icon="topic" href=${withQuery(href('topics', name), { partition, from: offset })}>Browse from here<//>
    ${record && maySend(topic) && html`<${Button} kind="primary" icon="edit" onClick=${() => resend(record)}>Edit and resend<//>`}`;
  return html`<${Page} title="Partition ${partition}, offset ${offset}" crumbs=${crumbs} actions=${actions}>
    <${Card}>
      <${Async} of=${loaded}>
        ${(/** @type {Api<'TopicRecord'>} */ record) =>
          html`<div class="stack" key=${record}>
            <${RecordView} record=${record} facts=${factsOf(record)} />
            <div class="row"><${CopyLink} record=${record} /></div>
          </div>`}
      <//>
    <//>
    ${resent && html`<${SendDialog} partitions=${topic?.partitions.length} onClose=${() => resend(null)} name=${name} record=${resent} />`}
  <//>`;
}
