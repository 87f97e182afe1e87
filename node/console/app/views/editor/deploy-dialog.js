// The dialog that uploads a component, shows what it asks for, and deploys it on all or on some partitions.
import { get, post } from '../../lib/api.js';
import { parseExact } from '../../lib/exact.js';
import { bytes, sentence } from '../../lib/format.js';
import { useGet, useLoad } from '../../lib/load.js';
import { href, navigate } from '../../lib/router.js';
import { Button, Dialog, Facts, Input, Notice, Prose, Segmented, Select, TextArea, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { report } from './change.js';
import { Diff } from './diff.js';
import { Needs } from './grants.js';
import { withProblems } from './problems.js';
import { RebuildDialog } from './rebuild.js';
import { FileButton, isSignature, upload } from './upload.js';

/** @param {string} text */
function partitionsOf(text) {
  const words = text.split(/[\s,]+/).filter(Boolean);
  return words.length > 0 && words.every((word) => /^\d{1,9}$/.test(word)) ? words.map(Number) : undefined;
}

/** @param {string} text */
function configOf(text) {
  try {
    return text.trim() === '' ? undefined : parseExact(text);
  } catch (error) {
    throw new Error(`the configuration is not JSON: ${/** @type {Error} */ (error).message}`, { cause: error });
  }
}

/** Uploads and inspects a component. @param {File[]} files */
function useComponent(files) {
  /** @param {AbortSignal} signal */
  async function load(signal) {
    const { name, sha256 } = await upload(files, signal);
    return { name, ...(await get('/v1/plugins/{sha256}', { sha256 }, { signal })) };
  }
  // A refused file is a result, because no retry would help.
  const refused = (/** @type {Error & {status?: number}} */ error) =>
    error.status === undefined && error.name !== 'AbortError' ? { refusal: error } : Promise.reject(error);
  const { data, error } = useLoad(
    (signal) => load(signal).catch(refused),
    files.map((file) => [file.name, file.lastModified]),
  );
  return data && 'refusal' in data ? { error: data.refusal } : { component: data, error };
}

/**
 * With `plugin`, the user does not choose among the plugins of the stage.
 * @param {{stage: Api<'Stage'>, plugin?: string, files: File[], onClose: () => void, onChanged?: () => void}} props
 */
export function DeployDialog({ stage, plugin: given, files: dropped, onClose, onChanged }) {
  const { pipeline } = stage;
  const names = given ? [given] : [...new Set(stage.plugins.map(({ name }) => name))];
  const [plugin, setPlugin] = useState(
    names.find((name) => dropped.some((file) => file.name === `${name}.wasm`)) ?? names[0],
  );
  const [files, setFiles] = useState(dropped);
  const [scope, setScope] = useState('all');
  const [partitions, setPartitions] = useState('0');
  const [config, setConfig] = useState('');
  const [rebuilds, setRebuilds] = useState(false);
  const { component, error } = useComponent(plugin ? files : []);
  const listed = useGet('/v1/versions').data?.[pipeline]?.[plugin];
  const users = useGet('/v1/status').data?.stages.filter(
    (of) => of.pipeline === pipeline && of.plugins.some(({ name }) => name === plugin),
  );
  if (!plugin) {
    return html`<${Dialog} title="${stage.stage} has no plugin" onClose=${onClose}>
      <p>A component can only replace a plugin. <a href=${href('pipelines', pipeline, 'edit')}>Edit the pipeline</a> to add one.</p>
    <//>`;
  }
  const tried = scope === 'some' ? partitionsOf(partitions) : undefined;
  /** @param {import('./build.js').Options} [rebuild] */
  async function send(rebuild) {
    const body = { sha256: component?.sha256, config: configOf(config), partitions: tried, rebuild };
    return post('/v1/pipelines/{pipeline}/plugins/{plugin}/deploy', { pipeline, plugin }, body);
  }
  if (rebuilds) {
    return html`<${RebuildDialog} title="Deploy to ${pipeline}/${plugin}, and rebuild" done="Deployed ${plugin}, and rebuilt its results" ...${{ pipeline, send, onChanged, onClose }} />`;
  }
  async function deploy() {
    const { version, waiting, warnings } = await send().catch((error) => Promise.reject(withProblems(error)));
    if (waiting) toast(`Version ${version} of ${plugin} waits for approval`, 'warning');
    else report(`Deployed version ${version} of ${plugin}`, warnings);
    onChanged?.();
    if (waiting || tried) navigate(href('pipelines', pipeline, 'versions'));
  }
  const fits = (component?.form === 'run') === Boolean(stage.runner);
  const disabled = !component || !users || !fits || (scope === 'some' && !tried);
  const active = listed?.versions.find(({ number }) => number === listed.active);
  const footer =
    !stage.runner &&
    html`<${Button} kind="ghost" icon="refresh" disabled=${disabled || scope === 'some'} onClick=${() => setRebuilds(true)}>With a rebuild<//>`;
  return html`<${Dialog} title="Deploy to ${pipeline}/${given ?? stage.stage}" action="Deploy" onSubmit=${deploy} ...${{ disabled, footer, onClose }}>
    ${error && html`<${Refusal} ...${{ error, files, setFiles }} />`}
    ${!error && !component && html`<p class="row muted" role="status"><span class="spinner" />Uploading and compiling the component…</p>`}
    ${
      component &&
      html`<${Component} component=${component} isSigned=${files.some(isSignature)} />
      ${!fits && html`<${Notice} tone="danger">${stage.runner ? `A ${stage.runner} can't run a transform.` : `${stage.stage} needs a transform, and this is a source or a sink.`}<//>`}
      <div class="stack tight"><h3>It asks for</h3><${Needs} needs=${component.needs} grants=${active?.grants ?? {}} /></div>
      ${names.length > 1 && html`<${Select} label="It replaces the plugin" options=${names} value=${plugin} onChange=${setPlugin} />`}
      ${
        users &&
        users.length > 1 &&
        html`<${Notice} tone="warning">All parts that use ${plugin} get this version: <b>${users.map((of) => of.stage).join(', ')}</b>.<//>`
      }
      ${listed?.canary && html`<${Notice} tone="warning">This ends the trial of version ${listed.canary.version}.<//>`}
      ${
        !stage.runner &&
        html`<div><${Segmented} label="Runs on" value=${scope} onChange=${setScope} options=${[
          ['all', 'All partitions'],
          ['some', 'Try on some first'],
        ]} /></div>`
      }
      ${
        scope === 'some' &&
        html`<${Input} label="Partitions" mono value=${partitions} onChange=${setPartitions} hint="Of the input, like 0, 3. The others keep version ${listed?.active}."
        error=${!tried && 'Write numbers of partitions, like 0, 3.'} />`
      }
      <details>
        <summary>Another configuration</summary>
        <${TextArea} label="Configuration" hideLabel mono rows="3" value=${config} onChange=${setConfig} hint="In JSON. Empty keeps the present one." />
      </details>
      ${fits && !stage.runner && html`<${Diff} key=${[plugin, component.sha256, config].join()} sha256=${component.sha256} getConfig=${() => configOf(config)} ...${{ pipeline, plugin }} />`}`
    }
  <//>`;
}

/** @param {{component: Api<'InspectedPlugin'> & {name: string}, isSigned: boolean}} props */
function Component({ component, isSigned }) {
  const { name, bytes: size, sha256, form, contract } = component;
  const role = form === 'run' ? 'Source or sink' : 'Transform';
  const items = [
    ['File', `${name}, ${bytes(size)}${isSigned ? ', with a signature' : ''}`],
    ['SHA-256', html`<code title=${sha256}>${sha256.slice(0, 12)}</code>`],
    ['Kind', html`${role} <span class="muted">(${form}${contract && `, contract ${contract}`})</span>`],
  ];
  return html`<${Facts} items=${items} />`;
}

/** @param {{error: Error & {needsSignature?: boolean}, files: File[], setFiles: (files: File[]) => void}} props */
function Refusal({ error, files, setFiles }) {
  const add = (/** @type {File[]} */ chosen) => setFiles([...files.filter((file) => !isSignature(file)), ...chosen]);
  const actions = error.needsSignature
    ? html`<${FileButton} small accept=".sig" onFiles=${add}>Add its .sig file<//>`
    : html`<${FileButton} small onFiles=${setFiles}>Choose another file<//>`;
  return html`<${Notice} tone="danger" role="alert" actions=${actions}><${Prose} text=${sentence(error.message)} /><//>`;
}
