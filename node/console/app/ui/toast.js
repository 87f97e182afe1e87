// Short messages in a corner, which report the outcome of an action.
import { sentence } from '../lib/format.js';
import { Store, useStore } from '../lib/store.js';
import { html, useLayoutEffect, useRef } from '../vendor/preact.js';
import { Prose } from './card.js';
import { Icon } from './icon.js';

const SHOWN_MAX = 3;
const toasts = new Store(/** @type {{text: string, tone: Tone}[]} */ ([]));

/** @param {string | Error} message an error is shown as a failure @param {Tone} tone */
export function toast(message, tone = message instanceof Error ? 'danger' : 'ok') {
  const shown = { text: message instanceof Error ? sentence(message.message) : message, tone };
  toasts.set([...toasts.value, shown].slice(-SHOWN_MAX));
  setTimeout(() => toasts.set(toasts.value.filter((other) => other !== shown)), tone === 'ok' ? 4000 : 10_000);
}

export function Toasts() {
  const shown = useStore(toasts);
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  // The popover that was opened last lies above open dialogs.
  useLayoutEffect(() => {
    element.current?.togglePopover(false);
    element.current?.togglePopover(true);
  }, [shown]);
  return html`<div class="toasts" popover="manual" aria-live="polite" ref=${element}>
    ${shown.map(
      (toast) =>
        html`<div class="toast tone-${toast.tone}" key=${toast}>
          <${Icon} name=${toast.tone === 'ok' ? 'ok' : 'error'} /><span><${Prose} text=${toast.text} /></span>
        </div>`,
    )}
  </div>`;
}
