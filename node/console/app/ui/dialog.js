// Modal dialogs. A dialog is open as long as it is rendered.
import { useAction } from '../lib/load.js';
import { Store, useStore } from '../lib/store.js';
import { html, useId, useLayoutEffect, useRef, useState } from '../vendor/preact.js';
import { Button } from './button.js';
import { Input } from './form.js';
import { ErrorNotice } from './states.js';
import { toast } from './toast.js';

/** Returns the reference for a <dialog>, which is modal until its component is removed. */
export function useModal() {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    // Closing returns the focus to the element that had it before.
    return () => dialog?.close();
  }, []);
  return element;
}

/**
 * With `onSubmit`, the dialog is a form with the buttons Cancel and `action`. It closes when `onSubmit` has succeeded,
 * unless that returns false, and shows the error if it throws one.
 * @param {{title: string, onClose: () => void, onSubmit?: () => Promise<unknown>, action?: string, danger?: boolean,
 *   disabled?: boolean, wide?: boolean, footer?: Children, children: Children}} props
 */
export function Dialog({ title, onClose, onSubmit, action = 'Save', danger, disabled, wide, footer, children }) {
  const element = useModal();
  const id = useId();
  const { run, busy, error } = useAction(async () => {
    if (!onSubmit || disabled) return;
    // The user may close the dialog, and open another one, while the request runs.
    try {
      if ((await onSubmit()) !== false && element.current) onClose();
    } catch (error) {
      if (!element.current && error instanceof Error && error.name !== 'AbortError') toast(error);
      throw error;
    }
  });
  useLayoutEffect(() => {
    const find = (/** @type {string} */ selector) => element.current?.querySelector(selector);
    const first = find('[autofocus]') ?? find('.input:enabled') ?? find('footer button');
    if (first instanceof HTMLElement) first.focus();
  }, []);
  // In a long form, the error would be out of sight.
  useLayoutEffect(() => {
    if (error) element.current?.querySelector('.dialog-body > :last-child')?.scrollIntoView({ block: 'nearest' });
  }, [error]);
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    event.stopPropagation();
    run();
  }
  return html`<dialog class="dialog ${wide ? 'wide' : ''}" ref=${element} aria-labelledby=${id} onClose=${() => element.current && onClose()}>
    <form onSubmit=${submit}>
      <header>
        <h2 id=${id}>${title}</h2>
        <${Button} kind="ghost" small icon="close" label="Close" onClick=${() => onClose()} />
      </header>
      <div class="dialog-body stack" tabindex="0">${children}<${ErrorNotice} error=${error} /></div>
      ${
        (onSubmit || footer) &&
        html`<footer>
        ${footer}
        ${
          onSubmit &&
          html`<${Button} onClick=${() => onClose()}>Cancel<//>
          <${Button} type="submit" kind=${danger ? 'danger' : 'primary'} busy=${busy} disabled=${disabled}>${action}<//>`
        }
      </footer>`
      }
    </form>
  </dialog>`;
}

/**
 * Asks before something is destroyed. The title names it, and the children say what is lost. With `typed`, the user
 * must type that name first: use it where records or state are lost for good.
 * @param {{title: string, action: string, typed?: string, onConfirm: () => Promise<unknown>, onClose: () => void,
 *   children: Children}} props
 */
export function Confirm({ title, action, typed, onConfirm, onClose, children }) {
  const [text, setText] = useState('');
  const disabled = typed !== undefined && text.trim() !== typed.trim();
  return html`<${Dialog} danger onSubmit=${onConfirm} ...${{ title, action, disabled, onClose }}>
    <div class="dialog-text">${children}</div>
    ${typed !== undefined && html`<${Input} label="Type ${typed} to confirm" mono value=${text} onChange=${setText} />`}
  <//>`;
}

const detached = new Store(/** @type {Children} */ (null));

/**
 * Shows a dialog that outlives its view, such as the outcome of a deletion.
 * @param {(close: () => void) => Children} dialog
 */
export function showDialog(dialog) {
  // The dialog that has asked for the change closes first, and returns the focus.
  setTimeout(() => detached.set(dialog(() => detached.set(null))));
}

export const DetachedDialog = () => useStore(detached);
