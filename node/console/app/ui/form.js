// Fields of forms. `onChange` gets the new value, on each keystroke. Other properties go to the element.
import { html, useEffect, useId, useRef, useState } from '../vendor/preact.js';
import { Icon } from './icon.js';

/** @typedef {{label: string, hint?: Children, error?: Children, hideLabel?: boolean}} Labelled */
/** @typedef {Labelled & {value: string, mono?: boolean, onChange: (value: string) => void}} Text */
/** @typedef {Event & {currentTarget: HTMLInputElement}} Changed */

const SEARCH_DELAY_MS = 200;
const VERBATIM = { autocomplete: 'off', autocapitalize: 'off', spellcheck: false };

/**
 * A label, a hint and an error around a control. Its child is a function that gets the control's attributes.
 * @param {Labelled & {children: (attributes: Record<string, unknown>) => Children}} props
 */
export function Field({ label, hint, error, hideLabel, children }) {
  const id = useId();
  const note = error || hint;
  return html`<div class="field">
    <label for=${id} class=${hideLabel ? 'sr-only' : ''}>${label}</label>
    ${children({ id, 'aria-invalid': Boolean(error), 'aria-describedby': note ? `${id}-note` : undefined })}
    ${note && html`<p id="${id}-note" class="small ${error ? 'text-danger' : 'muted'}">${note}</p>`}
  </div>`;
}

/** @param {string} tag @returns {(props: Text & Record<string, unknown>) => Children} */
function control(tag) {
  return ({ label, hint, error, hideLabel, mono, onChange, ...rest }) =>
    html`<${Field} ...${{ label, hint, error, hideLabel }}>
      ${(/** @type {object} */ attributes) =>
        html`<${tag}
          class="input ${mono ? 'mono' : ''}"
          onInput=${(/** @type {Changed} */ event) => onChange(event.currentTarget.value)}
          ...${{ ...VERBATIM, ...attributes, ...rest }}
        />`}
    <//>`;
}

export const Input = control('input');
export const TextArea = control('textarea');
const SelectElement = control('select');

/** @param {Text & {options: (string | [value: string, text: string])[]} & Record<string, unknown>} props */
export function Select({ options, ...rest }) {
  const pairs = options.map((option) => (typeof option === 'string' ? [option, option] : option));
  return html`<${SelectElement} ...${rest}>
    ${pairs.map(([value, text]) => html`<option value=${value}>${text}</option>`)}
  <//>`;
}

/** @param {{label: Children, checked: boolean, onChange: (checked: boolean) => void} & Record<string, unknown>} props */
export function Checkbox({ label, onChange, ...rest }) {
  const change = (/** @type {Changed} */ event) => onChange(event.currentTarget.checked);
  return html`<label class="checkbox"><input type="checkbox" onChange=${change} ...${rest} />${label}</label>`;
}

/**
 * Calls `onChange` when the user stops typing. The key `/` moves the focus here.
 * @param {{label: string, value?: string, placeholder?: string, onChange: (value: string) => void}} props
 */
export function SearchBox({ label, value = '', placeholder = label, onChange }) {
  const [typed, setTyped] = useState(/** @type {string | null} */ (null));
  const report = useRef(onChange);
  report.current = onChange;
  useEffect(() => {
    if (typed === null) return;
    const timer = setTimeout(() => {
      report.current(typed);
      setTyped((newest) => (newest === typed ? null : newest));
    }, SEARCH_DELAY_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  return html`<div class="search">
    <${Icon} name="search" />
    <input
      class="input"
      type="search"
      aria-label=${label}
      placeholder=${placeholder}
      value=${typed ?? value}
      onInput=${(/** @type {Changed} */ event) => setTyped(event.currentTarget.value)}
      ...${VERBATIM}
    />
  </div>`;
}

addEventListener('keydown', (event) => {
  const isTyping =
    event.target instanceof Element && event.target.closest('input, textarea, select, [contenteditable]');
  const search = event.key === '/' && !isTyping && document.querySelector('.search input');
  if (!(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
});
