// The dialog that adds access control entries, and the words for entries.
import { post } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { useGet } from '../../lib/load.js';
import { Checkbox, Dialog, Input, Select, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

/** @typedef {Api<'AclEntry'>} Entry */

/** @type {Record<string, Entry['operation'][]>} The operations that each type of resource has. */
const OPERATIONS = {
  TOPIC: ['READ', 'WRITE', 'DESCRIBE', 'CREATE', 'DELETE', 'ALTER', 'DESCRIBE_CONFIGS', 'ALTER_CONFIGS', 'ALL'],
  GROUP: ['READ', 'DESCRIBE', 'DELETE', 'DESCRIBE_CONFIGS', 'ALTER_CONFIGS', 'ALL'],
  SUBJECT: ['READ', 'WRITE', 'DESCRIBE', 'DELETE', 'ALTER_CONFIGS', 'ALL'],
  PIPELINE: ['DESCRIBE', 'READ', 'ALTER', 'DELETE', 'ALL'],
  CLUSTER: [
    'DESCRIBE',
    'CREATE',
    'ALTER',
    'DESCRIBE_CONFIGS',
    'ALTER_CONFIGS',
    'CLUSTER_ACTION',
    'IDEMPOTENT_WRITE',
    'ALL',
  ],
  TRANSACTIONAL_ID: ['WRITE', 'DESCRIBE', 'ALL'],
  SECRET: ['READ', 'ALL'],
  FILE: ['READ', 'WRITE', 'ALL'],
  HOST: ['READ', 'ALL'],
};
const CLUSTER_PATTERN = /** @type {const} */ ({ name: 'kafka-cluster', pattern_type: 'LITERAL' });

/** `Describe configs` for `DESCRIBE_CONFIGS`. @param {string} name */
export const words = (name) => name[0] + name.slice(1).toLowerCase().replaceAll('_', ' ');

/** Returns the kind of an entry's resources, and their name if they have one. @param {Entry} entry */
export function resourceText({ resource_type, pattern_type, name }) {
  const kind = words(resource_type).toLowerCase();
  if (resource_type === 'CLUSTER') return ['the cluster'];
  if (pattern_type === 'PREFIXED') return [`${kind}s that begin with`, name];
  return name === '*' ? [`all ${kind}s`] : [kind, name];
}

/** @param {Entry} entry */
export function describe(entry) {
  const { permission, principal, operation, host } = entry;
  return `${words(permission)} ${principal} ${operation} on ${resourceText(entry).join(' ')}${host === '*' ? '' : ` from ${host}`}`;
}

/** @param {{onChanged: () => void, onClose: () => void}} props */
export function AddEntries({ onChanged, onClose }) {
  const users = useGet('/v1/users').data ?? [];
  const [form, setForm] = useState(
    /** @type {Omit<Entry, 'operation'>} */ ({
      principal: '',
      host: '*',
      permission: 'ALLOW',
      resource_type: 'TOPIC',
      pattern_type: 'LITERAL',
      name: '',
    }),
  );
  const [checked, setChecked] = useState(/** @type {Record<string, boolean>} */ ({}));
  /** @param {keyof typeof form} key */
  const field = (key) => ({
    value: form[key],
    onChange: (/** @type {string} */ value) => setForm((old) => ({ ...old, [key]: value })),
  });
  const offered = OPERATIONS[form.resource_type];
  const operations = offered.filter((operation) => checked[operation]);
  const isCluster = form.resource_type === 'CLUSTER';

  async function add() {
    const typed = form.principal.trim();
    const principal = typed.includes(':') ? typed : `User:${typed}`;
    const shared = {
      ...form,
      principal,
      host: form.host.trim(),
      name: form.name.trim(),
      ...(isCluster && CLUSTER_PATTERN),
    };
    const { done, refused } = await post(
      '/v1/acls',
      {},
      operations.map((operation) => ({ ...shared, operation })),
    );
    onChanged();
    if (refused.length > 0) throw new Error(`${describe(refused[0].entry)}: ${refused[0].error}`);
    toast(`Added ${count(done.length, 'entry', 'entries')}`);
  }

  return html`<${Dialog} title="Add access control entries" action="Add entries" disabled=${operations.length === 0} onSubmit=${add} onClose=${onClose}>
    <div class="columns cluster-fields">
      <${Input} label="Principal" required list="principals" placeholder="User:alice" ...${field('principal')} />
      <${Select} label="Permission" options=${[
        ['ALLOW', 'Allow'],
        ['DENY', 'Deny'],
      ]} ...${field('permission')} />
      <${Select} label="Resource" options=${Object.keys(OPERATIONS).map((type) => [type, words(type)])} ...${field('resource_type')} />
      ${
        !isCluster &&
        html`<${Select} label="Match" options=${[
          ['LITERAL', 'Exactly'],
          ['PREFIXED', 'By prefix'],
        ]} ...${field('pattern_type')} />`
      }
    </div>
    <datalist id="principals">${users.map(({ user }) => html`<option value="User:${user}" />`)}</datalist>
    ${!isCluster && html`<${Input} label="Name" mono required hint=${form.pattern_type === 'LITERAL' && '* stands for all.'} ...${field('name')} />`}
    <fieldset class="operations">
      <legend>Operations</legend>
      ${offered.map(
        (operation) =>
          html`<${Checkbox}
            label=${words(operation)}
            checked=${Boolean(checked[operation])}
            onChange=${(/** @type {boolean} */ is) => setChecked((old) => ({ ...old, [operation]: is }))}
          />`,
      )}
    </fieldset>
    <${Input} label="From host" mono required hint="An IP address, or * for any." ...${field('host')} />
  <//>`;
}
