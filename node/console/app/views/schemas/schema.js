// The schema with the id that a record names, and the subjects that have it.
import { useLoad } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { Async, Card, Facts, Page } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { formatOf, read } from './registry.js';
import { CopySchema, References, SchemaText, versionHref } from './text.js';

/** @param {ViewProps} props */
export default function SchemaById({ params: { id } }) {
  /** @param {AbortSignal} signal */
  const load = async (signal) => [
    await read('/schemas/ids/{id}', { id }, signal),
    await read('/schemas/ids/{id}/versions', { id, deleted: true }, signal),
  ];
  const loaded = useLoad(load, [id]);
  /** @param {[import('./registry.js').Schema, {subject: string, version: number}[]]} data */
  function content([schema, uses]) {
    const links = uses.map(
      ({ subject, version }) =>
        html`<div><a href=${versionHref(subject, version)}>${subject}, version ${version}</a></div>`,
    );
    const facts = [
      ['Subjects', links],
      Boolean(schema.references?.length) && ['References', html`<${References} schema=${schema} />`],
    ];
    return html`<${Card} title=${formatOf(schema.schemaType)} actions=${html`<${CopySchema} schema=${schema} />`}>
      <div class="stack"><${Facts} items=${facts} /><${SchemaText} schema=${schema} /></div>
    <//>`;
  }
  return html`<${Page} title="Schema ${id}" crumbs=${[['Schemas', href('schemas')]]}>
    <${Async} of=${loaded}>${content}<//>
  <//>`;
}
