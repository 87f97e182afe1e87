// The controls of the record browser. They keep their state in the address.
import { dateTime } from '../../lib/format.js';
import { setQuery } from '../../lib/router.js';
import { Button, Input, Select } from '../../ui.js';
import { html, useEffect, useState } from '../../vendor/preact.js';

/** @typedef {Record<string, string | undefined>} Query */

const STARTS = [
  ['newest', 'Newest first'],
  ['beginning', 'Oldest first'],
  ['offset', 'From an offset'],
  ['time', 'From a time'],
];

/** @type {Record<string, [name: string, placeholder: string]>} */
export const SEARCHES = {
  text: ['Text', 'Text in the key, the value or a header'],
  key: ['Key', 'The whole key'],
  jq: ['jq', '.total > 100 and .status == "open"'],
};

/** More partitions than this are typed, not chosen from a list. */
const PARTITIONS_LISTED = 200;

/** Returns the parameters of the API that select records as the address says. @param {string} name @param {Query} query */
export function selectionOf(name, { from, partition, by = 'text', q }) {
  return { name, from, partition, ...(q && by in SEARCHES && { [by]: q }) };
}

/** @param {string | undefined} from */
function readPosition(from) {
  if (!from) return { start: 'newest', at: '' };
  if (from === 'beginning') return { start: from, at: '' };
  if (!from.startsWith('@')) return { start: 'offset', at: from };
  return { start: 'time', at: dateTime(Date.parse(from.slice(1))).replace(' ', 'T') };
}

/** @param {string} start @param {string} at */
function positionOf(start, at) {
  if (start === 'time') return `@${new Date(at).toISOString()}`;
  return start === 'offset' ? at : start === 'beginning' ? start : undefined;
}

/** @param {{query: Query, partitions: number, onRepeat: () => void}} props */
export function Toolbar({ query, partitions, onRepeat }) {
  const read = () => ({
    ...readPosition(query.from),
    partition: query.partition ?? '',
    by: query.by && query.by in SEARCHES ? query.by : 'text',
    q: query.q ?? '',
  });
  const [form, setForm] = useState(read);
  useEffect(() => setForm(read()), [query.from, query.partition, query.by, query.q]);
  const needsPosition = (/** @type {string} */ start) => start === 'offset' || start === 'time';

  /** @param {Partial<typeof form>} changes */
  function apply(changes) {
    const { start, at, partition, by, q } = { ...form, ...changes };
    setForm({ start, at, partition, by, q });
    if (needsPosition(start) && at === '') return;
    const from = positionOf(start, at);
    setQuery({ from, partition, by: by !== 'text' && by, q, cursor: null, live: !from && !q && query.live });
  }
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    apply({});
    onRepeat();
  }
  /** @param {string} start */
  const begin = (start) =>
    apply({ start, at: start === 'time' ? dateTime(Date.now() - 3_600_000).replace(' ', 'T') : '' });
  const listed = Array.from({ length: partitions }, (_, at) => [String(at), `Partition ${at}`]);

  return html`<form class="records-toolbar" role="search" onSubmit=${submit}>
    <div class="row records-position">
      <${Select} label="Begin with" hideLabel value=${form.start} options=${STARTS} onChange=${begin} />
      ${
        needsPosition(form.start) &&
        html`<${Input}
          label=${form.start === 'time' ? 'Time' : 'Offset'}
          hideLabel
          required
          ...${form.start === 'time' ? { type: 'datetime-local', step: 1 } : { inputmode: 'numeric', pattern: '\\d+', placeholder: 'Offset', size: 10 }}
          value=${form.at}
          onChange=${(/** @type {string} */ at) => setForm({ ...form, at })}
        />
        <${Button} type="submit">Go<//>`
      }
      ${
        partitions > PARTITIONS_LISTED
          ? html`<${Input} label="Partition" hideLabel placeholder="All partitions" pattern="\\d+" size="12" value=${form.partition} onChange=${(/** @type {string} */ partition) => setForm({ ...form, partition })} />`
          : partitions > 1 &&
            html`<${Select} label="Partition" hideLabel value=${form.partition} options=${[['', 'All partitions'], ...listed]} onChange=${(/** @type {string} */ partition) => apply({ partition })} />`
      }
    </div>
    <div class="row records-search">
      <${Select}
        label="Search by"
        hideLabel
        value=${form.by}
        options=${Object.entries(SEARCHES).map(([by, [name]]) => [by, name])}
        onChange=${(/** @type {string} */ by) => setForm({ ...form, by })}
      />
      <div class="search">
        <${Input}
          label="Search for"
          hideLabel
          type="search"
          mono=${form.by === 'jq'}
          placeholder=${SEARCHES[form.by][1]}
          value=${form.q}
          onChange=${(/** @type {string} */ q) => (q === '' && query.q ? apply({ q }) : setForm({ ...form, q }))}
        />
      </div>
      <${Button} type="submit" icon="search" label="Search" />
    </div>
  </form>`;
}
