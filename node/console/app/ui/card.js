// Components that present facts: cards, figures, badges and notices.
import { html } from '../vendor/preact.js';
import { Icon } from './icon.js';

/**
 * `flush` leaves out the padding, for a table.
 * @param {{title?: Children, hint?: Children, actions?: Children, flush?: boolean, class?: string,
 *   children: Children}} props
 */
export function Card({ title, hint, actions, flush, class: extra = '', children }) {
  return html`<section class="card ${extra}">
    ${
      (title || actions) &&
      html`<header class="card-header">
      ${title && html`<div><h2>${title}</h2>${hint && html`<p class="muted small">${hint}</p>`}</div>`}
      ${actions && html`<div class="row card-actions">${actions}</div>`}
    </header>`
    }
    <div class=${flush ? 'card-flush' : 'card-body'}>${children}</div>
  </section>`;
}

/** A strip of `Stat`s. @param {{children: Children}} props */
export const Stats = ({ children }) => html`<dl class="stats">${children}</dl>`;

/** @param {{label: string, value: Children, hint?: Children, tone?: Tone, children?: Children}} props */
export function Stat({ label, value, hint, tone = 'neutral', children }) {
  return html`<div class="stat">
    <dt>${label}</dt>
    <dd class="stat-value text-${tone}">${value}</dd>
    ${hint && html`<dd class="muted small">${hint}</dd>`}${children && html`<dd>${children}</dd>`}
  </div>`;
}

/** Names with their values. Items that are false are left out. @param {{items: ([string, Children] | false)[]}} props */
export function Facts({ items }) {
  return html`<dl class="facts">${items.map((item) => item && html`<dt>${item[0]}</dt><dd>${item[1]}</dd>`)}</dl>`;
}

/** `dot` marks a state, such as "running". @param {{tone?: Tone, dot?: boolean, title?: string, children: Children}} props */
export function Badge({ tone = 'neutral', dot, title, children }) {
  return html`<span class="badge tone-${tone} ${dot ? 'dot' : ''}" title=${title}>${children}</span>`;
}

/** A bar that is filled to `value`, from 0 to 1. @param {{value: number, label: string, tone?: Tone}} props */
export function Meter({ value, label, tone = 'accent' }) {
  const percent = Math.round(Math.min(Math.max(value || 0, 0), 1) * 100);
  return html`<div class="meter tone-${tone}" role="progressbar" aria-label=${label} aria-valuenow=${percent}>
    <div style=${{ width: `${percent}%` }} />
  </div>`;
}

/** @type {Record<Tone, import('./icon.js').IconName>} */
const ICONS = { neutral: 'info', accent: 'info', ok: 'ok', warning: 'warning', danger: 'error' };

/** @param {{tone?: Tone, title?: Children, actions?: Children, role?: string, children?: Children}} props */
export function Notice({ tone = 'neutral', title, actions, role, children }) {
  return html`<div class="notice tone-${tone}" role=${role}>
    <${Icon} name=${ICONS[tone]} />
    <div class="notice-text">${title && html`<strong>${title}</strong>`}${children && html`<div>${children}</div>`}</div>
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

/** A message of the node, with the parts between backticks as code. @param {{text: string}} props */
export function Prose({ text }) {
  return text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));
}
