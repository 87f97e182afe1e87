// A topic's settings, and the way to delete it.
import { useGet, usePoll } from '../../lib/load.js';
import { href, setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Checkbox, Empty, Notice, Prose, SearchBox, Table, TopicPage } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { TopicBadges } from './badges.js';
import { DeleteTopic } from './delete.js';
import { LIST_POLL_MS } from './lists.js';
import { EditSetting, SettingValue } from './setting.js';

/** The settings that most people look for. They come first. */
const COMMON = ['cleanup.policy', 'retention.ms', 'retention.bytes', 'max.message.bytes', 'min.insync.replicas'];

/** @param {Api<'TopicSetting'>} setting */
const rank = ({ name }) => (COMMON.includes(name) ? COMMON.indexOf(name) : COMMON.length);

/** @param {ViewProps} props */
export default function Settings({ params: { topic: name }, query }) {
  const { worker } = useSession();
  const [isDeleting, setDeleting] = useState(false);
  const topic = useGet('/v1/topics/{name}', { name });
  const may = (/** @type {string} */ operation) =>
    !worker && topic.data?.kind !== 'view' && Boolean(topic.data?.allowed.includes(operation));
  function askToDelete() {
    topic.refresh();
    setDeleting(true);
  }
  const actions = may('DELETE') && html`<${Button} icon="trash" onClick=${askToDelete}>Delete topic<//>`;
  return html`<${TopicPage} name=${name} tab="settings" badges=${html`<${TopicBadges} topic=${topic.data} />`} actions=${actions}>
    <${Async} of=${topic}>
      ${(/** @type {Api<'Topic'>} */ data) => html`
        ${
          data.source &&
          html`<${Notice}>A view has the settings of <a href=${href('topics', data.source, 'settings')}>${data.source}</a>.<//>`
        }
        ${
          data.allowed.includes('DESCRIBE_CONFIGS')
            ? html`<${SettingsCard} topic=${name} query=${query} mayChange=${may('ALTER_CONFIGS')} />`
            : html`<${Empty} icon="lock" title="You may not see the settings">This needs DESCRIBE_CONFIGS on the topic.<//>`
        }
        ${isDeleting && html`<${DeleteTopic} topic=${data} onClose=${() => setDeleting(false)} />`}`}
    <//>
  <//>`;
}

/** @param {{topic: string, query: ViewProps['query'], mayChange: boolean}} props */
function SettingsCard({ topic, query, mayChange }) {
  const [edited, setEdited] = useState(/** @type {Api<'TopicSetting'> | null} */ (null));
  const settings = usePoll('/v1/topics/{name}/settings', { name: topic }, { every: LIST_POLL_MS });
  const search = (query.search ?? '').trim().toLowerCase();
  const showsAll = query.all === 'true';
  /** @param {Api<'TopicSetting'>} setting */
  const isShown = ({ name, meaning, has_effect, is_set }) =>
    search ? `${name} ${meaning}`.toLowerCase().includes(search) : showsAll || has_effect || is_set;
  /** @type {(import('../../ui/table.js').Column<Api<'TopicSetting'>> | false)[]} */
  const columns = [
    { label: 'Setting', class: 'setting-name', sort: (of) => of.name, cell: nameOf },
    {
      label: 'Value',
      class: 'full setting-value',
      cell: (of) => html`<${SettingValue} name=${of.name} value=${of.value} />`,
    },
    {
      label: 'Source',
      optional: true,
      sort: (of) => Number(of.is_set),
      cell: (of) => (of.is_set ? html`<${Badge} tone="accent">Set<//>` : html`<span class="muted">Default</span>`),
    },
    mayChange && {
      label: 'Change',
      actions: true,
      cell: (of) =>
        html`<${Button} kind="ghost" small icon="edit" label="Change ${of.name}" onClick=${() => setEdited(of)} />`,
    },
  ];
  const filters = html`
    <${SearchBox} label="Search settings" value=${query.search} onChange=${(/** @type {string} */ search) => setQuery({ search })} />
    <${Checkbox} label="Show settings without effect" checked=${showsAll} onChange=${(/** @type {boolean} */ all) => setQuery({ all })} />`;
  return html`<${Card} flush actions=${filters}>
    <${Async} of=${settings} rows=${6}>
      ${(/** @type {Api<'TopicSetting'>[]} */ all) => html`<${Table}
        label="Settings"
        columns=${columns}
        rows=${all.filter(isShown).sort((a, b) => rank(a) - rank(b))}
        rowKey=${(/** @type {Api<'TopicSetting'>} */ of) => of.name}
        empty=${html`<${Empty} title="No setting matches “${query.search}”" />`}
      />`}
    <//>
    ${edited && html`<${EditSetting} topic=${topic} setting=${edited} onChanged=${settings.refresh} onClose=${() => setEdited(null)} />`}
  <//>`;
}

/** @param {Api<'TopicSetting'>} setting */
function nameOf({ name, meaning, has_effect }) {
  return html`<b>${name}</b> ${!has_effect && html`<${Badge} title="Only stored, so that Kafka’s tools work">No effect<//>`}
    <div class="muted small"><${Prose} text=${meaning} /></div>`;
}
