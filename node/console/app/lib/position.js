// The position in a topic to which a group or a pipeline is reset.

/**
 * Returns the position as the node reads it; null while the user's text is incomplete.
 * @param {string} kind `beginning`, `end`, `offset` or `time` @param {string} text an offset, or a local time
 */
export function positionOf(kind, text) {
  if (kind === 'offset') return /^\d+$/.test(text.trim()) ? text.trim() : null;
  if (kind !== 'time') return kind;
  const ms = Date.parse(text);
  return ms >= 0 ? `@${new Date(ms).toISOString()}` : null;
}
