// JSON, indented and folded. It shows parts of the text itself, so numbers keep their digits, and members their order.
// Only the parts that are open are read.
import { count } from '../lib/format.js';
import { visible } from '../lib/payload.js';
import { html, useMemo, useState } from '../vendor/preact.js';
import { Icon } from './icon.js';

/** @typedef {{name?: string, start: number, end: number}} Span */

/** The members of a container, and the characters of a string, that are shown before the user asks for more. */
const MEMBERS = 100;
const CHARACTERS = 1000;
/** A container is open at first if it and its parent have at most this many characters. */
const OPEN_SIZE = 1500;
const OPEN_PARENT_SIZE = 10_000;
const OPEN_DEPTH = 8;

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Returns the end of the value at `at`, in valid JSON. @param {string} text @param {number} at */
function endOf(text, at) {
  let depth = 0;
  do {
    const character = text[at++];
    if (character === '"') {
      while (text[at] !== '"') at += text[at] === '\\' ? 2 : 1;
      at++;
    } else if (character === '{' || character === '[') depth++;
    else if (character === '}' || character === ']') depth--;
    else if (depth === 0) while (at < text.length && !',]} \t\r\n'.includes(text[at])) at++;
  } while (depth > 0);
  return at;
}

/** @param {string} text @param {Span} container */
function membersOf(text, { start, end }) {
  const next = (/** @type {number} */ at) => {
    while (',: \t\r\n'.includes(text[at])) at++;
    return at;
  };
  /** @type {Span[]} */
  const members = [];
  for (let at = next(start + 1); at < end - 1; at = next(members[members.length - 1].end)) {
    const name = text[start] === '{' ? text.slice(at, endOf(text, at)) : undefined;
    if (name) at = next(at + name.length);
    members.push({ name, start: at, end: endOf(text, at) });
  }
  return members;
}

/** Returns the class of the token that begins with this character. @param {string} first */
const classOf = (first) => (first === '"' ? 'json-string' : /[-\d]/.test(first) ? 'json-number' : 'json-keyword');

/** @param {{text: string, class: string}} props */
function Token({ text, class: name }) {
  const [shown, setShown] = useState(CHARACTERS);
  return html`<span class=${name}>${visible(text.slice(0, shown))}</span>${
    text.length > shown &&
    html`<button type="button" class="json-more" onClick=${() => setShown(shown * 8)}>
        ${count(text.length - shown, 'more character')}
      </button>`
  }`;
}

/** @param {{text: string, span: Span, depth: number, parentSize: number, comma: string}} props */
function Member({ text, span, depth, parentSize, comma }) {
  const { name, start, end } = span;
  const isSmall = end - start <= OPEN_SIZE && parentSize <= OPEN_PARENT_SIZE && depth < OPEN_DEPTH;
  const [isOpen, setOpen] = useState(depth === 0 || isSmall);
  const [shown, setShown] = useState(MEMBERS);
  const isContainer = '{['.includes(text[start]);
  const members = useMemo(() => (isContainer ? membersOf(text, span) : []), [text, span]);
  const label = name && html`<${Token} class="json-key" text=${name} />${': '}`;
  if (!isContainer) {
    return html`<div>${label}<${Token} class=${classOf(text[start])} text=${text.slice(start, end)} />${comma}</div>`;
  }
  const [opening, closing] = [text[start], text[end - 1] + comma];
  if (members.length === 0) return html`<div>${label}${opening}${closing}</div>`;
  const size = count(members.length, opening === '{' ? 'field' : 'item');
  const fold = html`<button
    type="button"
    class="json-fold"
    aria-expanded=${isOpen}
    aria-label="${name?.slice(1, -1).slice(0, 100) ?? ''} ${size}"
    onClick=${() => setOpen(!isOpen)}
  >
    <${Icon} name=${isOpen ? 'down' : 'right'} size=${12} />
  </button>`;
  if (!isOpen) {
    return html`<div>${fold}${label}${opening}<span class="json-more" onClick=${() => setOpen(true)}>${size}</span>${closing}</div>`;
  }
  const inner = { text, depth: depth + 1, parentSize: end - start };
  return html`<div>${fold}${label}${opening}</div>
    <div class="json-members">
      ${members
        .slice(0, shown)
        .map(
          (member, at) => html`<${Member} span=${member} comma=${at < members.length - 1 ? ',' : ''} ...${inner} />`,
        )}
      ${
        members.length > shown &&
        html`<div>
          <button type="button" class="json-more" onClick=${() => setShown(shown + 5 * MEMBERS)}>
            ${count(members.length - shown, 'more', 'more')}
          </button>
        </div>`
      }
    </div>
    <div>${closing}</div>`;
}

/** @param {{text: string}} props valid JSON */
export function JsonTree({ text }) {
  const span = useMemo(() => ({ start: text.search(/\S/), end: text.trimEnd().length }), [text]);
  return html`<div class="json code-block mono">
    <${Member} key=${span} text=${text} span=${span} depth=${0} parentSize=${0} comma="" />
  </div>`;
}

/** Colours the beginning of a JSON text, in one line. @param {string} text */
export function highlighted(text) {
  const parts = text.split(/("(?:[^"\\]|\\.)*"?|-?\d[\d.eE+-]*|true|false|null)/);
  return parts.map((part, at) =>
    at % 2 ? html`<span class=${/^\s*:/.test(parts[at + 1]) ? 'muted' : classOf(part[0])}>${part}</span>` : part,
  );
}
