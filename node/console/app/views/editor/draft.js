// The unsaved text of a pipeline. The browser keeps it for each user, until it is applied or discarded, or the
// user logs out.
import { download } from '../../lib/payload.js';
import { useLeaveWarning } from '../../lib/router.js';
import { draftName } from '../../lib/session.js';
import { store, stored } from '../../lib/storage.js';
import { useState } from '../../vendor/preact.js';

/**
 * @typedef {object} Draft
 * @property {string} text
 * @property {string} base the applied text from which it was made
 * @property {Record<string, string>} uploads the sha-256 of the components that were added, by their paths
 */

/** @param {string} key @returns {Draft | null} */
function read(key) {
  try {
    const draft = JSON.parse(stored(key) ?? '');
    return typeof draft.text === 'string' && typeof draft.base === 'string' && draft.uploads ? draft : null;
  } catch {
    return null;
  }
}

/**
 * @param {string | undefined} pipeline none for a new one
 * @returns {[Draft | null, (draft: Draft | null) => void]}
 */
export function useDraft(pipeline) {
  const key = draftName(pipeline);
  const [{ draft, isKept }, setState] = useState(() => ({ draft: read(key), isKept: true }));
  useLeaveWarning(isKept ? null : "The browser can't keep your unsaved text. Leave and lose it?");
  /** @param {Draft | null} next */
  function setDraft(next) {
    const json = next && JSON.stringify(next);
    store(key, json);
    setState({ draft: next, isKept: stored(key) === json });
  }
  return [draft, setDraft];
}

/** The editor has only one kind of line ending. @param {string} text */
export const withNewlines = (text) => text.replace(/\r\n?/g, '\n');

/**
 * Returns the components that a text names. Later sources outrank earlier ones.
 * @param {string} text @param {(Record<string, string> | undefined)[]} sources
 * @returns {Record<string, string>}
 */
export function pluginsOf(text, ...sources) {
  const all = sources.flatMap((source) => Object.entries(source ?? {}));
  return Object.fromEntries(all.filter(([path]) => text.includes(path)));
}

/** @param {string} pipeline @param {string} text */
export const downloadText = (pipeline, text) => download(`${pipeline}.yaml`, new Blob([text]));
