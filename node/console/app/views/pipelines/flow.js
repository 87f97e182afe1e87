// The records that go into a stage and come out of it, side by side.
import { count, dateTime, sentence, time } from '../../lib/format.js';
import { usePoll, useTimeout } from '../../lib/load.js';
import { readableOf } from '../../lib/payload.js';
import { href } from '../../lib/router.js';
import { Badge, Button, Dialog, ErrorNotice, Loading, Notice, Prose, Segmented } from '../../ui.js';
import { Preview, RecordView } from '../../ui/record.js';
import { html, useState } from '../../vendor/preact.js';
import { useTap } from './tap.js';

/** @typedef {import('./meter.js').LiveStage} LiveStage */
/** @typedef {Api<'TapRecord'> | Api<'TopicRecord'>} Shown */
/** @typedef {(record: Shown) => void} Open */

/** If no record passes in this time, stored ones are shown. */
const QUIET_MS = 1500;
const STORED = 5;
const STORED_MS = 5000;

/** @type {Record<string, [string, Tone]>} */
const FATES = {
  passed: ['passed', 'ok'],
  dropped: ['no output', 'neutral'],
  skipped: ['skipped', 'warning'],
  dead_lettered: ['dead letter', 'warning'],
  refused: ['refused', 'danger'],
};

/** @param {LiveStage} stage */
const inputsOf = (stage) => (stage.position === 'ingest' ? [] : stage.from);
/** @param {LiveStage} stage */
const outputsOf = (stage) => (stage.position === 'view' ? [stage.stage] : stage.to);

/** @param {{stage: LiveStage}} props */
export function Flow({ stage }) {
  const [fate, setFate] = useState('');
  const [isFrozen, setFrozen] = useState(false);
  const [isQuiet, setQuiet] = useState(false);
  const [opened, open] = useState(/** @type {Shown | null} */ (null));
  // A tap shows nothing of a source, and only the rejected records of a sink.
  const hasTap = stage.state !== 'paused' && stage.state !== 'failed' && (!stage.runner || fate !== '');
  const selection = { pipeline: stage.pipeline, stage: stage.stage, fate: fate || null };
  const { pairs, isSample, isOpen, error } = useTap(selection, hasTap && !isFrozen);
  useTimeout(() => setQuiet(true), QUIET_MS, []);

  const showsStored = pairs.length === 0 && fate === '' && (isQuiet || !hasTap);
  let note = isSample
    ? 'A sample every 10 s, because records pass too fast to show them all.'
    : 'Live, the newest first.';
  if (showsStored) {
    const why = stage.runner ? '' : hasTap ? 'Nothing passes right now. ' : `The stage is ${stage.state}. `;
    note = `${why}These are the newest stored records${stage.runner ? '' : ', which are not paired'}.`;
  } else if (isFrozen) note = 'Frozen. The stage keeps running.';
  else if (!hasTap) note = `The stage is ${stage.state}.`;
  else if (pairs.length === 0) note = `Waiting for a ${fate ? 'rejected ' : ''}record…`;
  const options = [
    ['', 'All'],
    [stage.dead_letter ? 'dead_lettered' : 'skipped', 'Rejected'],
  ];
  return html`<div class="panel-bar" data-tap=${isOpen ? 'open' : undefined}>
      <p class="grow muted small">${note}</p>
      ${
        stage.runner !== 'source' &&
        (stage.dead_letter || (stage.position === 'stream' && stage.records_rejected > 0)) &&
        html`<${Segmented} label="Records to show" value=${fate} options=${options} onChange=${setFate} />`
      }
      ${
        (pairs.length > 0 || isFrozen) &&
        html`<${Button} small kind="ghost" icon=${isFrozen ? 'play' : 'stop'} onClick=${() => setFrozen(!isFrozen)}>
        ${isFrozen ? 'Follow' : 'Freeze'}
      <//>`
      }
    </div>
    ${hasTap && html`<${ErrorNotice} error=${error} />`}
    ${showsStored && html`<${Stored} stage=${stage} open=${open} />`}
    ${
      pairs.length > 0 &&
      html`<${Heads} stage=${stage} />
      <ol class="flow" aria-label="Records in and out">
        ${pairs.map((pair) => html`<${PairRow} key=${pair.id} pair=${pair} stage=${stage} open=${open} />`)}
      </ol>`
    }
    ${opened && html`<${Detail} record=${opened} onClose=${() => open(null)} />`}`;
}

/** @param {{stage: LiveStage}} props */
function Heads({ stage }) {
  return html`<div class="flow-row flow-head" aria-hidden="true">
    <span class="truncate"><b>In</b> ${inputsOf(stage).join(', ') || 'from producers'}</span>
    <span />
    <span class="truncate"><b>Out</b> ${outputsOf(stage).join(', ')}</span>
  </div>`;
}

/** @param {{pair: import('./tap.js').Pair, stage: LiveStage, open: Open}} props */
function PairRow({ pair: { input, outputs }, stage, open }) {
  const [fate, tone] = input ? (FATES[input.fate ?? ''] ?? [input.fate, 'neutral']) : ['result', 'accent'];
  const more = (input?.outputs ?? 0) - outputs.length;
  const kept = stage.state_partitions?.some(({ keys }) => keys > 0) ? 'It may be part of a later result.' : 'Dropped.';
  return html`<li class="flow-row">
    <div class="flow-side" data-side="in">
      ${input ? html`<${Brief} record=${input} open=${open} />` : html`<p class="muted small">From its state, such as a window that has closed.</p>`}
    </div>
    <div class="flow-fate"><${Badge} tone=${tone}>${fate}<//></div>
    <div class="flow-side" data-side="out">
      ${outputs.map((record) => html`<${Brief} record=${record} open=${open} />`)}
      ${more > 0 && html`<p class="muted small">${count(more, 'more output')}</p>`}
      ${input?.fate === 'dropped' && html`<p class="muted small">${kept}</p>`}
      ${
        input?.reason &&
        html`<div>
        <p class="flow-place muted">Rejected${input.plugin && ` by ${input.plugin}`}${input.fate === 'dead_lettered' && `, and written to ${stage.dead_letter}`}</p>
        <p class="text-warning">${input.reason}</p>
      </div>`
      }
    </div>
  </li>`;
}

/** @param {{record: Shown, onClose: () => void}} props */
function Detail({ record, onClose }) {
  const facts = [
    ['Partition', record.partition],
    ['Time', dateTime(record.timestamp, { millis: true })],
  ];
  return html`<${Dialog} wide title="Record of ${record.topic}" onClose=${onClose}>
    ${record.cut && html`<${Notice}>This is only its beginning. Its topic has the whole record.<//>`}
    <${RecordView} record=${record} facts=${facts} />
  <//>`;
}

/** @param {{record: Shown, open: Open}} props */
function Brief({ record, open }) {
  // An output has no offset of its own yet.
  const offset = 'side' in record && record.side === 'out' ? '' : `, offset ${record.offset}`;
  return html`<button type="button" class="flow-record" onClick=${() => open(record)}>
    <span class="flow-place muted">
      <span class="truncate mono"><${Preview} payload=${readableOf(record, 'key')} /></span>
      <span class="numeric" title=${record.topic}>partition ${record.partition}${offset} · ${time(record.timestamp)}</span>
    </span>
    <span class="flow-value mono"><${Preview} payload=${readableOf(record, 'value')} /></span>
  </button>`;
}

/** @param {{stage: LiveStage, open: Open}} props */
function Stored({ stage, open }) {
  // Reading a view would run its plugins.
  const sides = [
    ['In', inputsOf(stage)],
    ['Out', stage.position === 'view' ? [] : stage.to],
  ];
  const columns = /** @type {[string, string[]][]} */ (sides).filter(([, topics]) => topics.length > 0);
  return html`<div class="stored">
    ${columns.map(([side, topics]) => html`<${StoredColumn} key=${side} ...${{ side, topics, open }} />`)}
  </div>`;
}

/** @param {{side: string, topics: string[], open: Open}} props */
function StoredColumn({ side, topics, open }) {
  const [name, setName] = useState(topics[0]);
  const { data, error } = usePoll('/v1/topics/{name}/records', { name, limit: STORED }, { every: STORED_MS });
  const records = data?.records.toSorted((a, b) => (b.timestamp ?? 0) - (a.timestamp ?? 0) || b.offset - a.offset);
  return html`<section aria-label="Stored records of ${name}">
    <div class="flow-row flow-head">
      ${
        topics.length > 1
          ? html`<${Segmented} label=${side} value=${name} options=${topics.map((topic) => [topic, topic])} onChange=${setName} />`
          : html`<span class="truncate"><b>${side}</b> <a href=${href('topics', name)}>${name}</a></span>`
      }
    </div>
    ${records?.map((record) => html`<div class="flow-row"><${Brief} record=${record} open=${open} /></div>`)}
    ${records?.length === 0 && html`<p class="flow-row muted small">The topic has no records.</p>`}
    ${!data && (error ? html`<p class="flow-row muted small"><span><${Prose} text=${sentence(error.message)} /></span></p>` : html`<${Loading} rows=${3} />`)}
  </section>`;
}
