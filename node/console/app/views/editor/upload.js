// Takes a component and its signature from the user, by a drop or from a file chooser, and uploads them.
import { post } from '../../lib/api.js';
import { useSession } from '../../lib/session.js';
import { Button } from '../../ui.js';
import { html, useRef, useState } from '../../vendor/preact.js';

const PLUGIN_BYTES_MAX = 160 * 1024 * 1024;
const SIGNATURE_BYTES_MAX = 4096;

/** @param {File} file */
export const isSignature = (file) => file.name.endsWith('.sig');

/**
 * The node computes the hash, because a page without TLS has no `crypto.subtle`.
 * @param {File[]} files a component, and perhaps its signature @param {AbortSignal} [signal]
 */
export async function upload(files, signal) {
  const [component, ...others] = files.filter((file) => !isSignature(file));
  if (!component || others.length > 0) throw new Error('choose one .wasm file, and its .sig file if it is signed');
  if (component.size > PLUGIN_BYTES_MAX)
    throw new Error(`${component.name} is larger than the 160 MiB that a plugin may have`);
  const signature = files.find(isSignature);
  /** @type {Record<string, string>} */
  const headers = {};
  if (signature) {
    if (signature.size > SIGNATURE_BYTES_MAX)
      throw Object.assign(new Error(`${signature.name} is too large for a signature`), { needsSignature: true });
    headers['millstream-signature'] = btoa(String.fromCharCode(...new Uint8Array(await signature.arrayBuffer())));
  }
  // A folder, or a file that has changed since it was chosen, fails here and not as a lost connection.
  const bytes = new Blob([await component.arrayBuffer()]);
  return { name: component.name, ...(await post('/v1/plugins', {}, bytes, { headers, signal })) };
}

/**
 * Returns the properties that make an element take dropped files.
 * @param {(files: File[]) => void} onFiles
 */
export function useWasmDrop(onFiles) {
  const [isOver, setOver] = useState(false);
  const { may } = useSession();
  /** @param {boolean} over @returns {(event: DragEvent) => void} */
  const handler = (over) => (event) => {
    if (!event.dataTransfer?.types.includes('Files')) return;
    event.preventDefault();
    event.stopPropagation();
    if (!may.alter_pipelines) return;
    setOver(over);
    if (event.type === 'drop') onFiles([...event.dataTransfer.files]);
  };
  return { isOver, props: { onDragOver: handler(true), onDragLeave: handler(false), onDrop: handler(false) } };
}

/** @param {{accept?: string, onFiles: (files: File[]) => void, children: Children} & Record<string, unknown>} props */
export function FileButton({ accept = '.wasm,.sig', onFiles, children, ...rest }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  /** @param {Event & {currentTarget: HTMLInputElement}} event */
  function chosen({ currentTarget }) {
    const files = [...(currentTarget.files ?? [])];
    // The same file, built again, can then be chosen again.
    currentTarget.value = '';
    if (files.length > 0) onFiles(files);
  }
  return html`<${Button} icon="upload" onClick=${() => input.current?.click()} ...${rest}>${children}<//>
    <input type="file" hidden multiple accept=${accept} ref=${input} onChange=${chosen} />`;
}
