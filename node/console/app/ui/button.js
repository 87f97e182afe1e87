// Buttons.
import { html } from '../vendor/preact.js';
import { Icon } from './icon.js';
import { toast } from './toast.js';

/**
 * A button, or with `href` a link that looks like one. One that shows only its icon needs a `label`.
 * @param {{kind?: 'primary' | 'danger' | 'ghost', small?: boolean, icon?: import('./icon.js').IconName,
 *   label?: string, busy?: boolean, href?: string, children?: Children} & Record<string, unknown>} props
 */
export function Button({ kind, small, icon, label, busy, href, children, ...rest }) {
  const classes = ['button', kind, small && 'small', !children && 'icon-only', rest.class];
  const shared = { 'aria-label': label, title: label, ...rest, class: classes.filter(Boolean).join(' ') };
  const content = html`${busy ? html`<span class="spinner" />` : icon && html`<${Icon} name=${icon} />`}${children}`;
  if (href) return html`<a href=${href} ...${shared}>${content}</a>`;
  // A disabled button would lose the keyboard's focus.
  const ignored = busy && { 'aria-disabled': true, onClick: (/** @type {Event} */ event) => event.preventDefault() };
  return html`<button type="button" ...${shared} ...${ignored}>${content}</button>`;
}

/** @param {{text: string | (() => string), label?: string, icon?: 'copy' | 'link', children?: Children}} props */
export function CopyButton({ text, label = 'Copy', icon = 'copy', children }) {
  /** @param {MouseEvent & {currentTarget: HTMLElement}} event */
  async function copy({ currentTarget }) {
    const value = typeof text === 'function' ? text() : text;
    try {
      await navigator.clipboard.writeText(value);
    } catch {
      // Over plain HTTP, only localhost has the clipboard's API.
      const area = Object.assign(document.createElement('textarea'), { value, className: 'sr-only' });
      currentTarget.after(area);
      area.select();
      const isCopied = document.execCommand('copy');
      area.remove();
      currentTarget.focus();
      if (!isCopied) return toast('The browser does not allow copying', 'danger');
    }
    toast('Copied');
  }
  const look = children ? {} : { kind: 'ghost', label };
  return html`<${Button} small icon=${icon} onClick=${copy} ...${look}>${children}<//>`;
}

/**
 * A choice among a few options, all of which are shown.
 * @param {{label: string, value: string, options: [value: string, text: Children][],
 *   onChange: (value: string) => void}} props
 */
export function Segmented({ label, value, options, onChange }) {
  return html`<div class="segmented" role="group" aria-label=${label}>
    ${options.map(
      ([option, text]) =>
        html`<button type="button" aria-pressed=${option === value} onClick=${() => onChange(option)}>${text}</button>`,
    )}
  </div>`;
}
